#!/bin/sh
exec java -cp '/opt/jars/*' kafka.Kafka "$@"
