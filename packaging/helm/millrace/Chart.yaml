apiVersion: v2
name: millrace
description: A partitioned, durable message log that speaks the Kafka protocol
type: application
version: 0.1.5
appVersion: 0.1.5
# The label with a pod's index, which becomes the broker's id, exists since 1.28.
kubeVersion: ">=1.28.0-0"
