# Three nodes on a laptop, WITHOUT TLS or roles; their ports are published on loopback only. See docs/develop/containers.md.
#   docker compose up --wait
name: kula

x-node: &node
  image: ${KULA_IMAGE:-kula:0.6.0}
  command: [node, --insecure, --expect, "3", --seed, "n1:7000", --seed, "n2:7000", --seed, "n3:7000"]
  restart: unless-stopped
  stop_grace_period: 2m

x-settings: &settings
  KULA_LISTEN_ADDRESS: 0.0.0.0
  # Each node would otherwise size itself for the whole machine.
  KULA_NODE_MEMORY: 1GiB
  KULA_NODE_THREADS: "2"

# Drivers on the host learn each node's address from the others, so KULA_LISTEN_CQL_ADVERTISE is the published one.
services:
  n1:
    <<: *node
    environment: {<<: *settings, KULA_NODE_NAME: n1, KULA_LISTEN_ADVERTISE: n1, KULA_LISTEN_CQL_ADVERTISE: 127.0.0.1}
    ports: ["127.0.0.1:9042:9042", "127.0.0.1:7080:7080"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment: {<<: *settings, KULA_NODE_NAME: n2, KULA_LISTEN_ADVERTISE: n2, KULA_LISTEN_CQL_ADVERTISE: 127.0.0.2}
    ports: ["127.0.0.2:9042:9042", "127.0.0.2:7080:7080"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: {<<: *settings, KULA_NODE_NAME: n3, KULA_LISTEN_ADVERTISE: n3, KULA_LISTEN_CQL_ADVERTISE: 127.0.0.3}
    ports: ["127.0.0.3:9042:9042", "127.0.0.3:7080:7080"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
