# One node on its own machine, for Compose or as a stack of Swarm. docs/operate/containers.md has the steps.
# It publishes only what has TLS and a login, because Swarm cannot keep a port to one address. compose.node.ports.yaml adds the rest.
services:
  postgres:
    image: ${POSTGRES_IMAGE:-postgres:17-bookworm}
    command: [postgres, -c, wal_level=logical, -c, track_commit_timestamp=on, -c, max_replication_slots=20]
    secrets: [postgres_password]
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/postgres_password
      POSTGRES_DB: ${POSTGRES_DB:-app}
      POSTGRES_INITDB_ARGS: --data-checksums
      PGDATA: /var/lib/postgresql/node
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 5s
      start_period: 1h # Swarm would kill a server that recovers for longer
    volumes:
      - postgres:/var/lib/postgresql
      - socket:/var/run/postgresql
      - { type: tmpfs, target: /dev/shm, tmpfs: { size: 268435456 } } # Swarm ignores shm_size
    stop_grace_period: 2m
    restart: unless-stopped
    logging: &logging { driver: local }
    # Volumes are local to a machine, so Swarm must never move a node.
    deploy: &deploy
      placement: { constraints: ["node.labels.synapse == ${SYNAPSE_NODE}"] }

  synapsed:
    image: ${SYNAPSE_IMAGE:-synapsedb:local}
    environment:
      SYNAPSE_NODE: ${SYNAPSE_NODE:?the name of this node, like n1}
      SYNAPSE_ADVERTISE: ${SYNAPSE_ADVERTISE:?the host and port at which the other nodes reach this one}
      SYNAPSE_CREATE: ${SYNAPSE_CREATE:-}
      SYNAPSE_JOIN_TOKEN: ${SYNAPSE_JOIN_TOKEN:-}
      SYNAPSE_CLUSTER: ${SYNAPSE_CLUSTER:-synapse}
      SYNAPSE_MAX_NODES: ${SYNAPSE_MAX_NODES:-}
      SYNAPSE_WRITERS: ${SYNAPSE_WRITERS:-}
      SYNAPSE_CERTIFICATE_NAMES: ${SYNAPSE_CERTIFICATE_NAMES:-}
      SYNAPSE_POSTGRES_HOST: postgres
      SYNAPSE_DATABASE: ${POSTGRES_DB:-app}
      SYNAPSE_STORE: ${SYNAPSE_STORE-/archive/node}
      SYNAPSE_BACKUP_EVERY: ${SYNAPSE_BACKUP_EVERY-24h}
      SYNAPSE_KEEP_WINDOW: ${SYNAPSE_KEEP_WINDOW-7d}
    healthcheck:
      # Swarm restarts what is unhealthy, and a node that is copied or drained must go on.
      test: [CMD, synapsectl, health, --live]
      start_period: 1h
    ports:
      - { target: 5000, published: "${WRITER_PORT:-5000}", mode: host }
      - { target: 5001, published: "${READER_PORT:-5001}", mode: host }
      - { target: 7401, published: "${LINK_PORT:-7401}", mode: host }
    volumes: [synapse:/var/lib/synapse, socket:/var/run/postgresql, archive:/archive]
    cap_drop: [ALL]
    stop_grace_period: 30s
    restart: unless-stopped
    logging: *logging
    deploy: *deploy

# From a file, because Swarm takes no secret from the environment.
secrets:
  postgres_password:
    file: ${POSTGRES_PASSWORD_FILE:-./postgres.password}

volumes:
  postgres:
  synapse:
  socket:
  archive:
