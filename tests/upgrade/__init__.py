"""Upgrades from an earlier release: its data, and rolling restarts between two binaries."""
