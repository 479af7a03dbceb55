apiVersion: v2
name: riverrun
description: A log broker that speaks the Kafka protocol
type: application
# Both are the version in Cargo.toml.
version: 0.8.0
appVersion: 0.8.0
# A node takes its ID from the label apps.kubernetes.io/pod-index.
kubeVersion: ">=1.28.0-0"
