"""A fixed rate over thousands of partitions, on steady brokers and through restarts."""
