# Three secured nodes and MinIO on one machine. See docs/deploying.md.
name: headwater

x-node: &node
  image: localhost/headwater
  pull_policy: never
  # A node exits with 0 when the engine stops, so `on-failure` would leave it down after a reboot.
  restart: unless-stopped
  healthcheck:
    test: [CMD, headwater, probe, ready]
    interval: 5s
    start_period: 2m
  # Longer than --drain-timeout.
  stop_grace_period: 30s
  mem_limit: 1g
  read_only: true
  # The group of the credentials. In a rootless engine, it appears as `root`.
  # Docker cannot find that name after the number 0, so the name comes first.
  group_add: [root, "${CREDENTIALS_GID:-65532}"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  depends_on:
    bucket: { condition: service_completed_successfully }
  environment:
    HEADWATER_STORE: s3://headwater/cluster
    HEADWATER_DATA: /var/lib/headwater/data
    HEADWATER_LISTEN: 0.0.0.0:4437
    HEADWATER_ADMIN: 0.0.0.0:4537
    HEADWATER_PEER: 0.0.0.0:4637
    HEADWATER_AUTH: required
    HEADWATER_CLUSTER_SECRET_FILE: /etc/headwater/cluster-secret
    HEADWATER_ADMIN_TOKEN_FILE: /etc/headwater/admin-token
    HEADWATER_TLS_CERT: /etc/headwater/tls.crt
    HEADWATER_TLS_KEY: /etc/headwater/tls.key
    HEADWATER_PEER_TLS_CERT: /etc/headwater/tls.crt
    HEADWATER_PEER_TLS_KEY: /etc/headwater/tls.key
    HEADWATER_PEER_TLS_CA: /etc/headwater/ca.crt
    # For admin commands that `docker compose exec` runs.
    HEADWATER_ADMIN_URL: https://localhost:4537
    HEADWATER_CA_FILE: /etc/headwater/ca.crt
    # For `headwater restore`, `backup` and `verify`, because the root is read-only.
    TMPDIR: /var/lib/headwater
    AWS_ENDPOINT: http://minio:9000
    AWS_ALLOW_HTTP: "true"
    AWS_ACCESS_KEY_ID: headwater
    AWS_SECRET_ACCESS_KEY: &password ${MINIO_PASSWORD:?set it to at least 8 characters}

services:
  node1:
    <<: *node
    command: [serve, --node-id=1, "--advertise=https://localhost:4437", "--advertise-peer=node1:4637"]
    ports: ["127.0.0.1:4437:4437", "127.0.0.1:4537:4537"]
    volumes: ["node1:/var/lib/headwater", "./credentials/node1:/etc/headwater:ro"]
  node2:
    <<: *node
    command: [serve, --node-id=2, "--advertise=https://localhost:4438", "--advertise-peer=node2:4637"]
    ports: ["127.0.0.1:4438:4437", "127.0.0.1:4538:4537"]
    volumes: ["node2:/var/lib/headwater", "./credentials/node2:/etc/headwater:ro"]
  node3:
    <<: *node
    command: [serve, --node-id=3, "--advertise=https://localhost:4439", "--advertise-peer=node3:4637"]
    ports: ["127.0.0.1:4439:4437", "127.0.0.1:4539:4537"]
    volumes: ["node3:/var/lib/headwater", "./credentials/node3:/etc/headwater:ro"]

  minio:
    # Silo is a maintained fork of MinIO, whose own images are discontinued. It includes `mc`.
    image: &minio ${MINIO_IMAGE:-docker.io/pgsty/silo:RELEASE.2026-10-26T00-00-00Z}
    command: [server, /data]
    restart: unless-stopped
    environment:
      MINIO_ROOT_USER: headwater
      MINIO_ROOT_PASSWORD: *password
    healthcheck:
      test: [CMD, mc, ready, local]
      interval: 5s
      start_period: 30s
    volumes: ["minio:/data"]
  bucket:
    image: *minio
    depends_on:
      minio: { condition: service_healthy }
    environment:
      PASSWORD: *password
    entrypoint: [sh, -c]
    command:
      - mc alias set store http://minio:9000 headwater "$$PASSWORD" && mc mb --ignore-existing store/headwater

volumes:
  node1:
  node2:
  node3:
  minio:
