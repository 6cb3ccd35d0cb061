"""How long clients pause when a leader is killed, is restarted or goes silent."""
