"""Kafka's own benchmark tools on Vltava in both durability modes and on Apache Kafka."""
