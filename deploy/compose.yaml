# Three nodes on one machine: docker compose -f deploy/compose.yaml up --wait
# Build the image first: docker build -t raftkv:0.8.0 .
name: raftkv

x-node: &node
  image: raftkv:0.8.0
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    # At a URL, the list comes only from this node, and only while it is ready. It needs no login.
    test: [CMD, kvctl, member, list, --endpoints, "http://127.0.0.1:8080"]
    interval: 5s
    start_period: 60s

x-settings: &settings
  RAFTKV_PEERS: node1=node1:7001,node2=node2:7001,node3=node3:7001
  # The nodes have neither TLS nor users, so their ports are published only to this machine.
  RAFTKV_TRUSTED_NETWORK: "true"

services:
  node1:
    <<: *node
    environment:
      <<: *settings
      RAFTKV_ID: node1
      RAFTKV_ADVERTISE: node1:7001
    ports: ["127.0.0.1:8080:8080"]
    volumes: ["node1:/var/lib/raftkv"]
  node2:
    <<: *node
    environment:
      <<: *settings
      RAFTKV_ID: node2
      RAFTKV_ADVERTISE: node2:7001
    ports: ["127.0.0.1:8081:8080"]
    volumes: ["node2:/var/lib/raftkv"]
  node3:
    <<: *node
    environment:
      <<: *settings
      RAFTKV_ID: node3
      RAFTKV_ADVERTISE: node3:7001
    ports: ["127.0.0.1:8082:8080"]
    volumes: ["node3:/var/lib/raftkv"]

volumes:
  node1:
  node2:
  node3:
