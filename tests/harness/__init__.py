"""What the suites on real broker processes share: starting and hurting brokers, raw protocol, histories, log files."""

import os

# A command without an address would otherwise reach the cluster of the developer's current profile.
os.environ["VLTAVA_PROFILE"] = ""
