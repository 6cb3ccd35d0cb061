"""What the benchmarks share: systems, topics, disks, the load program, probes, options and tables."""
