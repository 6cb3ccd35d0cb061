"""One broker on the disks that users rent, in rounds that alternate between the systems. `cases.py` has the loads."""
