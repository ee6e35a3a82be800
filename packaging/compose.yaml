# Three nodes on one machine, for development:
#   docker compose up --wait
#   psql -h 127.0.0.1 -p 5433 -U postgres
# The nodes run without TLS and passwords, so their ports are published on loopback only.
name: flaredb

x-node: &node
  image: ${FLAREDB_IMAGE:-flaredb:0.3.0}
  # The image is loaded from the release's archive. A public registry may have another image of the same name.
  pull_policy: ${FLAREDB_PULL_POLICY:-never}
  restart: unless-stopped
  # `docker compose down` stops all nodes at once, so they wait for no quorum and no pool, only for open transactions.
  stop_grace_period: 60s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, flaredb, ctl, cluster, wait-ready, --allow-absent, --timeout, 4s]
    interval: 10s
    timeout: 8s
    retries: 3
    start_period: 60s

services:
  node1:
    <<: *node
    command: >-
      start --insecure --data-dir=/var/lib/flaredb --memory=${FLAREDB_MEMORY:-1GiB}
      --listen=0.0.0.0:26257 --sql-listen=0.0.0.0:5433 --http-listen=0.0.0.0:8080
      --advertise=node1:26257 --join=node1:26257,node2:26257,node3:26257
      --stop-quorum-timeout=0 --stop-unready-time=0 --stop-session-timeout=0
    ports: ["127.0.0.1:5433:5433", "127.0.0.1:8080:8080"]
    volumes: ["data1:/var/lib/flaredb"]

  node2:
    <<: *node
    command: >-
      start --insecure --data-dir=/var/lib/flaredb --memory=${FLAREDB_MEMORY:-1GiB}
      --listen=0.0.0.0:26257 --sql-listen=0.0.0.0:5433 --http-listen=0.0.0.0:8080
      --advertise=node2:26257 --join=node1:26257,node2:26257,node3:26257
      --stop-quorum-timeout=0 --stop-unready-time=0 --stop-session-timeout=0
    ports: ["127.0.0.1:5434:5433", "127.0.0.1:8081:8080"]
    volumes: ["data2:/var/lib/flaredb"]

  node3:
    <<: *node
    command: >-
      start --insecure --data-dir=/var/lib/flaredb --memory=${FLAREDB_MEMORY:-1GiB}
      --listen=0.0.0.0:26257 --sql-listen=0.0.0.0:5433 --http-listen=0.0.0.0:8080
      --advertise=node3:26257 --join=node1:26257,node2:26257,node3:26257
      --stop-quorum-timeout=0 --stop-unready-time=0 --stop-session-timeout=0
    ports: ["127.0.0.1:5435:5433", "127.0.0.1:8082:8080"]
    volumes: ["data3:/var/lib/flaredb"]

volumes:
  data1:
  data2:
  data3:
