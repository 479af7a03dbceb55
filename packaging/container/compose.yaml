# A three-node cluster on one machine, for evaluation. Build the image first (see Containerfile). Then, in this folder:
#
#   openssl rand -hex 32 >cluster.secret
#   docker compose up --detach
#
# Clients in the container network connect to node-1:9092, and clients on the host to localhost:19094.

name: riverrun

x-node: &node
  image: riverrun
  networks: [riverrun]
  secrets: [cluster]
  security_opt: ["seccomp=seccomp.json"]
  ulimits: { memlock: -1, nofile: 1048576 }
  restart: unless-stopped
  stop_grace_period: 5m

x-settings: &settings
  RIVERRUN_LISTEN: 0.0.0.0:9092, outside://0.0.0.0:9094
  RIVERRUN_QUORUM_VOTERS: 1@node-1:9093,2@node-2:9093,3@node-3:9093
  RIVERRUN_CLUSTER_SECRET_FILE: /run/secrets/cluster
  RIVERRUN_DEFAULT_REPLICATION_FACTOR: 3
  RIVERRUN_MIN_INSYNC_REPLICAS: 2
  # The nodes share the cores of one machine.
  RIVERRUN_CORES: 1

services:
  node-1:
    <<: *node
    environment:
      <<: *settings
      RIVERRUN_NODE_ID: 1
      RIVERRUN_ADVERTISED: node-1:9092, outside://localhost:19094
    ports: ["127.0.0.1:19094:9094"]
    volumes: ["node-1:/var/lib/riverrun"]
  node-2:
    <<: *node
    environment:
      <<: *settings
      RIVERRUN_NODE_ID: 2
      RIVERRUN_ADVERTISED: node-2:9092, outside://localhost:29094
    ports: ["127.0.0.1:29094:9094"]
    volumes: ["node-2:/var/lib/riverrun"]
  node-3:
    <<: *node
    environment:
      <<: *settings
      RIVERRUN_NODE_ID: 3
      RIVERRUN_ADVERTISED: node-3:9092, outside://localhost:39094
    ports: ["127.0.0.1:39094:9094"]
    volumes: ["node-3:/var/lib/riverrun"]

networks:
  riverrun:

volumes:
  node-1:
  node-2:
  node-3:

secrets:
  cluster:
    file: cluster.secret
