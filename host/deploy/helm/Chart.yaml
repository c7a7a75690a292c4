apiVersion: v2
name: headwater
description: Durable, append-only streams over HTTP
type: application
version: 0.3.0
appVersion: 0.3.0
# For the start ordinal and the pod-index label, which give each node its id.
kubeVersion: ">=1.28.0-0"
