"""How long clients with default settings pause when a leader is killed or restarted."""
