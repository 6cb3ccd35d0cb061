apiVersion: v2
name: vltava
description: A Kafka-compatible event streaming cluster
type: application
version: 0.1.7
appVersion: "0.1.7"
# Node ids come from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
