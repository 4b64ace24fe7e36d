apiVersion: v2
name: raftkv
description: A strongly consistent key-value store that replaces etcd, with TLS and authentication
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.26.0-0"
