# Three nodes in three regions, a resolver for their names, an S3 store, and the cluster `app` with backups. See docs/start/docker.md.

x-unprivileged: &unprivileged
  restart: unless-stopped
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-node: &node
  <<: *unprivileged
  image: ${COMPOSE_PROJECT_NAME}-node:local
  # The image is in no registry. The service db1 builds it.
  pull_policy: never
  # For the handover and the shutdown checkpoint.
  stop_grace_period: 1m
  # Parallel queries need more than Docker's 64 MB.
  shm_size: 256mb
  # Docker passes the name of a stopped node on to other DNS servers, which may not answer.
  dns_opt: ["timeout:1", "attempts:1"]

services:
  db1:
    <<: *node
    build:
      context: ..
      dockerfile: docker/Dockerfile
      args: [BASE, BINARY]
    container_name: ${COMPOSE_PROJECT_NAME}-db1
    hostname: db1
    environment: {PGSTEAD_REGION: eu, PGSTEAD_ZONE: a, PGSTEAD_DNS: "0.0.0.0:7453", PGSTEAD_INIT: "true"}
    volumes: ["db1:/var/lib/pgstead", "admin:/var/lib/pgstead-admin"]

  db2:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-db2
    hostname: db2
    environment: {PGSTEAD_REGION: us, PGSTEAD_ZONE: b, PGSTEAD_DNS: "0.0.0.0:7453"}
    volumes: ["db2:/var/lib/pgstead", "admin:/var/lib/pgstead-admin"]

  db3:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-db3
    hostname: db3
    environment: {PGSTEAD_REGION: ap, PGSTEAD_ZONE: c, PGSTEAD_DNS: "0.0.0.0:7453"}
    volumes: ["db3:/var/lib/pgstead", "admin:/var/lib/pgstead-admin"]

  dns:
    <<: *unprivileged
    image: ${COMPOSE_PROJECT_NAME}-dns:local
    pull_policy: never
    build:
      context: .
      dockerfile: dns.Dockerfile
      args: [BASE]
    container_name: ${COMPOSE_PROJECT_NAME}-dns
    # Other containers name a resolver by its address.
    networks:
      default:
        ipv4_address: ${PGSTEAD_SUBNET:-172.29.53}.253

  s3:
    <<: *unprivileged
    image: ${COMPOSE_PROJECT_NAME}-s3:local
    pull_policy: never
    build:
      context: .
      dockerfile: s3.Dockerfile
      args: [BASE]
    container_name: ${COMPOSE_PROJECT_NAME}-s3
    stop_grace_period: 1m
    volumes: ["s3:/var/lib/s3", "s3-key:/var/lib/s3-key"]

  admin:
    <<: *node
    container_name: ${COMPOSE_PROJECT_NAME}-admin
    command: /usr/local/lib/pgstead/admin.sh
    depends_on: [db1, db2, db3, dns, s3]
    dns: ${PGSTEAD_SUBNET:-172.29.53}.253
    healthcheck:
      test: test -e /var/lib/pgstead-admin/created && pgstead psql app -- -c 'SELECT 1' || exit 1
      start_period: 5m
    volumes: ["admin:/var/lib/pgstead-admin", "app:/var/lib/pgstead-app", "s3-key:/var/lib/s3-key:ro"]

networks:
  default:
    ipam:
      config:
        - subnet: ${PGSTEAD_SUBNET:-172.29.53}.0/24

volumes:
  db1:
  db2:
  db3:
  s3:
  s3-key:
  admin: # The admin token and the recovery key of the backups.
  app: # Connection strings and the CA, for applications.
