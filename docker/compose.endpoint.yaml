# Gives the nodes of compose.yaml one address, with quorum commit and failover. docs/operate/containers.md is the manual.
x-postgres: &postgres
  command:
    - postgres
    - --wal_level=logical
    - --track_commit_timestamp=on
    - --synchronous_commit=local
    - --synchronous_standby_names="synapsed capture"

x-endpoint: &endpoint
  SYNAPSE_EXTRA_CONFIG: |
    [endpoint]
    listen = "0.0.0.0:5000"
    read-listen = "0.0.0.0:5001"
    quorum = "durable"

services:
  pg1: *postgres
  pg2: *postgres
  pg3: *postgres
  n1:
    environment: *endpoint
    ports: ["${BIND:-127.0.0.1}:${WRITER1_PORT:-5100}:5000", "${BIND:-127.0.0.1}:${READER1_PORT:-5101}:5001"]
  n2:
    environment: *endpoint
    ports: ["${BIND:-127.0.0.1}:${WRITER2_PORT:-5110}:5000", "${BIND:-127.0.0.1}:${READER2_PORT:-5111}:5001"]
  n3:
    environment: *endpoint
    ports: ["${BIND:-127.0.0.1}:${WRITER3_PORT:-5120}:5000", "${BIND:-127.0.0.1}:${READER3_PORT:-5121}:5001"]
