# Adds the cell b to compose.yaml. docs/operate/containers.md is the manual.
# Its nodes publish only their status pages: the endpoints of main route to all cells.
x-settings: &settings
  command:
    - postgres
    - -c
    - wal_level=logical
    - -c
    - track_commit_timestamp=on
    - --max_prepared_transactions=${MAX_PREPARED_TRANSACTIONS:-100}

# YAML's anchors end with their file, so these repeat compose.yaml. A test keeps the two alike.
x-service: &service
  restart: unless-stopped
  logging: { driver: local }

x-postgres: &postgres
  <<: [*service, *settings]
  image: ${POSTGRES_IMAGE:-postgres:17-bookworm}
  secrets: [postgres_password]
  environment:
    POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
    POSTGRES_DB: ${POSTGRES_DB:-app}
    POSTGRES_INITDB_ARGS: --data-checksums
    PGDATA: /var/lib/postgresql/node
  healthcheck:
    test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
    interval: 5s
    start_period: 10m
  shm_size: 256mb
  stop_grace_period: 2m

x-synapsed: &synapsed
  <<: *service
  image: ${SYNAPSE_IMAGE:-synapsedb:local}
  pull_policy: never
  cap_drop: [ALL]
  security_opt: [no-new-privileges]
  stop_grace_period: 30s

x-cell: &cell
  SYNAPSE_CELL: b
  # A cluster begins with main alone, and the nodes of other cells join it.
  SYNAPSE_NODES: n1:7401 n2:7401 n3:7401
  SYNAPSE_CA_DIR: /authority
  SYNAPSE_MAX_NODES: ${SYNAPSE_MAX_NODES:-}
  SYNAPSE_WRITERS: ${SYNAPSE_WRITERS:-}
  SYNAPSE_CERTIFICATE_NAMES: ${SYNAPSE_CERTIFICATE_NAMES:-}
  SYNAPSE_DATABASE: ${POSTGRES_DB:-app}
  SYNAPSE_STORE: /archive/{node}
  SYNAPSE_BACKUP_EVERY: ${SYNAPSE_BACKUP_EVERY-24h}
  SYNAPSE_KEEP_WINDOW: ${SYNAPSE_KEEP_WINDOW-7d}

x-main: &main
  n1: { condition: service_healthy }

services:
  pg1: *settings
  pg2: *settings
  pg3: *settings

  pgb1:
    <<: *postgres
    volumes: [pgb1:/var/lib/postgresql, socketb1:/var/run/postgresql]
  b1:
    <<: *synapsed
    environment: { <<: *cell, SYNAPSE_NODE: b1, SYNAPSE_POSTGRES_HOST: pgb1 }
    depends_on: { <<: *main, pgb1: { condition: service_healthy } }
    ports: ["${MONITOR_BIND:-127.0.0.1}:${PAGEB1_PORT:-7433}:7403"]
    volumes: [b1:/var/lib/synapse, socketb1:/var/run/postgresql, archive:/archive, authority:/authority:ro]

  pgb2:
    <<: *postgres
    volumes: [pgb2:/var/lib/postgresql, socketb2:/var/run/postgresql]
  b2:
    <<: *synapsed
    environment: { <<: *cell, SYNAPSE_NODE: b2, SYNAPSE_POSTGRES_HOST: pgb2 }
    depends_on: { <<: *main, pgb2: { condition: service_healthy } }
    ports: ["${MONITOR_BIND:-127.0.0.1}:${PAGEB2_PORT:-7443}:7403"]
    volumes: [b2:/var/lib/synapse, socketb2:/var/run/postgresql, archive:/archive, authority:/authority:ro]

  pgb3:
    <<: *postgres
    volumes: [pgb3:/var/lib/postgresql, socketb3:/var/run/postgresql]
  b3:
    <<: *synapsed
    environment: { <<: *cell, SYNAPSE_NODE: b3, SYNAPSE_POSTGRES_HOST: pgb3 }
    depends_on: { <<: *main, pgb3: { condition: service_healthy } }
    ports: ["${MONITOR_BIND:-127.0.0.1}:${PAGEB3_PORT:-7453}:7403"]
    volumes: [b3:/var/lib/synapse, socketb3:/var/run/postgresql, archive:/archive, authority:/authority:ro]

  prometheus:
    volumes: ["./prometheus/cell-b.yml:/etc/prometheus/more-nodes.yml:ro,z"]

volumes:
  pgb1:
  pgb2:
  pgb3:
  b1:
  b2:
  b3:
  socketb1:
  socketb2:
  socketb3:
