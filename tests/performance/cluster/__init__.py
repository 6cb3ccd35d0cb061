"""Three replicated brokers under load, beside Apache Kafka. `__main__.py` has the commands."""
