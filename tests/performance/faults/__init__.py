"""The longest write pause under each fault, beside Apache Kafka's."""
