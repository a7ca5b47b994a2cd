# Adds the server's own port, which has no TLS, and the status page, which has no password either, to compose.node.yaml.
# Swarm refuses `host_ip`. In the short form of a port it would ignore the address, and publish on all.
services:
  postgres:
    ports:
      - { target: 5432, published: "${PG_PORT:-5432}", host_ip: "${PG_BIND:-127.0.0.1}" }
  synapsed:
    ports:
      - { target: 7403, published: "${PAGE_PORT:-7403}", host_ip: "${MONITOR_BIND:-127.0.0.1}" }
