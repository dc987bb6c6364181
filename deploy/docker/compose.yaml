# One master with two replicas, in three containers:
#
#   export REDISCLI_AUTH=$(openssl rand -hex 32)
#   docker compose -f deploy/docker/compose.yaml up -d --build
#
# The host has the standalone ports at 127.0.0.1:7100 to 7102, and consoles at 7300 to 7302.
name: redoubt

x-program: &program
  build:
    context: ../..
    dockerfile: deploy/docker/Dockerfile
  environment:
    REDISCLI_AUTH: ${REDISCLI_AUTH:?set it to the password of the cluster}
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]

x-node: &node
  <<: *program
  restart: unless-stopped
  # A master has ten seconds to hand over.
  stop_grace_period: 30s

# The nodes find each other by their names when they come back under other addresses.
services:
  node1:
    <<: *node
    command: [--cluster-announce-hostname, node1]
    volumes: ["node1:/data"]
    ports: ["127.0.0.1:7100:7100", "127.0.0.1:7300:7300"]
  node2:
    <<: *node
    command: [--cluster-announce-hostname, node2]
    volumes: ["node2:/data"]
    ports: ["127.0.0.1:7101:7100", "127.0.0.1:7301:7300"]
  node3:
    <<: *node
    command: [--cluster-announce-hostname, node3]
    volumes: ["node3:/data"]
    ports: ["127.0.0.1:7102:7100", "127.0.0.1:7302:7300"]
  # Forms the cluster and ends. It changes nothing in a cluster that is formed.
  create:
    <<: *program
    command: [redoubt-cluster, create, --replicas, "2", "node1:7000", "node2:7000", "node3:7000"]
    depends_on: [node1, node2, node3]
    restart: on-failure

volumes:
  node1:
  node2:
  node3:
