# Gives the nodes of compose.yaml endpoints, also where every node writes. docs/operate/containers.md is the manual.
x-endpoint: &endpoint
  environment:
    SYNAPSE_EXTRA_CONFIG: |
      [endpoint]
      listen = "0.0.0.0:5000"
      read-listen = "0.0.0.0:5001"
      superusers = true

services:
  n1: *endpoint
  n2: *endpoint
  n3: *endpoint
