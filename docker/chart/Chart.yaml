apiVersion: v2
name: synapsedb
description: Stock PostgreSQL servers as one cluster, with one address and failover
version: 0.4.0
appVersion: 0.4.0
# From then on a pod of a StatefulSet has its index as a label.
kubeVersion: ">=1.28.0-0"
