"""The schema registry, and schemas in the broker, the console and the tools."""
