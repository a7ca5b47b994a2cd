# Three nodes on one machine with one writer, and with Prometheus and Grafana. ./up starts them; docs/operate/containers.md is the manual.
# A node is a stock server (pg1) and synapsed beside it (n1). The two share the server's socket.
name: synapse

x-service: &service
  restart: unless-stopped
  logging: { driver: local } # rotates; the default driver fills the disk

x-postgres: &postgres
  <<: *service
  image: ${POSTGRES_IMAGE:-postgres:17-bookworm}
  command: [postgres, -c, wal_level=logical, -c, track_commit_timestamp=on]
  secrets: [postgres_password]
  environment:
    POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
    POSTGRES_DB: ${POSTGRES_DB:-app}
    POSTGRES_INITDB_ARGS: --data-checksums
    PGDATA: /var/lib/postgresql/node # the images of 17 and 18 differ in their default
  healthcheck:
    # Over TCP: the socket answers before the server is set up.
    test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
    interval: 5s
    start_period: 10m
  shm_size: 256mb # parallel queries
  stop_grace_period: 2m # the last checkpoint

x-image: &image
  image: ${SYNAPSE_IMAGE:-synapsedb:local}
  pull_policy: never
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

x-synapsed: &synapsed
  <<: [*service, *image]
  stop_grace_period: 30s

x-cluster: &cluster
  SYNAPSE_NODES: n1:7401 n2:7401 n3:7401
  SYNAPSE_CA_DIR: /authority
  SYNAPSE_MAX_NODES: ${SYNAPSE_MAX_NODES:-}
  SYNAPSE_WRITERS: ${SYNAPSE_WRITERS:-}
  SYNAPSE_CERTIFICATE_NAMES: ${SYNAPSE_CERTIFICATE_NAMES:-}
  SYNAPSE_DATABASE: ${POSTGRES_DB:-app}
  SYNAPSE_STORE: /archive/{node}
  SYNAPSE_BACKUP_EVERY: ${SYNAPSE_BACKUP_EVERY-24h}
  SYNAPSE_KEEP_WINDOW: ${SYNAPSE_KEEP_WINDOW-7d}

x-authority: &authority
  authority: { condition: service_completed_successfully }

services:
  # Makes the cluster's certificate authority, once.
  authority:
    <<: *image
    build: { context: .., dockerfile: docker/Dockerfile }
    command:
      - sh
      - -c
      - test -e /authority/ca.crt || { rm -f /authority/ca.key; synapsectl cert init --dir /authority --cluster synapse; }
    healthcheck: { disable: true }
    network_mode: none
    volumes: [authority:/authority]

  pg1:
    <<: *postgres
    ports: ["${BIND:-127.0.0.1}:${PG1_PORT:-5432}:5432"]
    volumes: [pg1:/var/lib/postgresql, socket1:/var/run/postgresql]
  n1:
    <<: *synapsed
    environment: { <<: *cluster, SYNAPSE_NODE: n1, SYNAPSE_POSTGRES_HOST: pg1 }
    depends_on: { <<: *authority, pg1: { condition: service_healthy } }
    ports:
      - ${BIND:-127.0.0.1}:${WRITER1_PORT:-5100}:5000
      - ${BIND:-127.0.0.1}:${READER1_PORT:-5101}:5001
      - ${MONITOR_BIND:-127.0.0.1}:${PAGE1_PORT:-7403}:7403
    volumes: [n1:/var/lib/synapse, socket1:/var/run/postgresql, archive:/archive, authority:/authority:ro]

  pg2:
    <<: *postgres
    ports: ["${BIND:-127.0.0.1}:${PG2_PORT:-5433}:5432"]
    volumes: [pg2:/var/lib/postgresql, socket2:/var/run/postgresql]
  n2:
    <<: *synapsed
    environment: { <<: *cluster, SYNAPSE_NODE: n2, SYNAPSE_POSTGRES_HOST: pg2 }
    depends_on: { <<: *authority, pg2: { condition: service_healthy } }
    ports:
      - ${BIND:-127.0.0.1}:${WRITER2_PORT:-5110}:5000
      - ${BIND:-127.0.0.1}:${READER2_PORT:-5111}:5001
      - ${MONITOR_BIND:-127.0.0.1}:${PAGE2_PORT:-7413}:7403
    volumes: [n2:/var/lib/synapse, socket2:/var/run/postgresql, archive:/archive, authority:/authority:ro]

  pg3:
    <<: *postgres
    ports: ["${BIND:-127.0.0.1}:${PG3_PORT:-5434}:5432"]
    volumes: [pg3:/var/lib/postgresql, socket3:/var/run/postgresql]
  n3:
    <<: *synapsed
    environment: { <<: *cluster, SYNAPSE_NODE: n3, SYNAPSE_POSTGRES_HOST: pg3 }
    depends_on: { <<: *authority, pg3: { condition: service_healthy } }
    ports:
      - ${BIND:-127.0.0.1}:${WRITER3_PORT:-5120}:5000
      - ${BIND:-127.0.0.1}:${READER3_PORT:-5121}:5001
      - ${MONITOR_BIND:-127.0.0.1}:${PAGE3_PORT:-7423}:7403
    volumes: [n3:/var/lib/synapse, socket3:/var/run/postgresql, archive:/archive, authority:/authority:ro]

  prometheus:
    <<: *service
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    ports: ["${MONITOR_BIND:-127.0.0.1}:${PROMETHEUS_PORT:-9090}:9090"]
    volumes: [prometheus:/prometheus, "./prometheus:/etc/prometheus:ro,z"]

  grafana:
    <<: *service
    image: ${GRAFANA_IMAGE:-grafana/grafana:11.6.0}
    secrets: [grafana_password]
    environment:
      GF_SECURITY_ADMIN_PASSWORD__FILE: /run/secrets/grafana_password
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/provisioning/dashboards/synapse.json
    ports: ["${BIND:-127.0.0.1}:${GRAFANA_PORT:-3000}:3000"]
    volumes:
      - grafana:/var/lib/grafana
      - ./grafana/dashboards:/etc/grafana/provisioning/dashboards:ro,z
      - ./grafana/datasources:/etc/grafana/provisioning/datasources:ro,z

  # A server as it was at some moment, beside the cluster:
  #   docker compose run --rm restore n1 --target-time '…' && docker compose up --wait restored
  restore:
    <<: *image
    profiles: [restore]
    entrypoint: [synapse-restore]
    environment: *cluster
    healthcheck: { disable: true }
    volumes: &restored [restored:/restore, archive:/archive:ro]
  restored:
    <<: *postgres
    profiles: [restore]
    restart: "no"
    environment: { PGDATA: /restore/data }
    healthcheck:
      # The server answers queries before it has reached the target.
      test:
        - CMD-SHELL
        - >-
          psql --username=postgres --tuples-only --command="SELECT CASE WHEN pg_is_in_recovery()
          THEN pg_get_wal_replay_pause_state() = 'paused' ELSE true END" | grep -q t
      interval: 5s
      start_period: 24h
    ports: ["${BIND:-127.0.0.1}:${RESTORED_PORT:-5440}:5432"]
    volumes: *restored

# As files they are in no container's environment, which `docker inspect` and each of its processes would show.
secrets:
  postgres_password: { environment: POSTGRES_PASSWORD }
  grafana_password: { environment: GRAFANA_PASSWORD }
x-required:
  - ${POSTGRES_PASSWORD:?run ./up, or set it in .env}
  - ${GRAFANA_PASSWORD:?run ./up, or set it in .env}

volumes:
  pg1:
  pg2:
  pg3:
  n1:
  n2:
  n3:
  socket1:
  socket2:
  socket3:
  authority:
  archive:
  restored:
  prometheus:
  grafana:
