# Three nodes as one broker, and HAProxy in front. docs/operating/containers.md creates .env and the secrets.
# Then, in this directory:
#
#   docker compose up -d --build
#
#              MQTT   WebSocket   API      over TLS: MQTT   WebSocket
#   HAProxy    2883   9083                           8883   8443
#   node 1     1883   8083        8090
#   node 2     1884   8084        8091
#   node 3     1885   8085        8092
#
# Only HAProxy's TLS ports are public. The others are not encrypted, so they are published on 127.0.0.1 unless you set
# PLAIN_PUBLISH_ADDR or API_PUBLISH_ADDR.
# The cluster ports 5363 and 6003 stay on the Compose network. docker-compose.chat.yml adds the recommended settings.

x-environment: &environment
  CIQADAMQ_CONFIG: /etc/ciqadamq/deploy/cluster.toml
  # For a site without a directory of secrets or a vault. A variable changes only when its container is replaced.
  API_TOKEN: ${API_TOKEN:-}
  REPL_TOKEN: ${REPL_TOKEN:-}
  AUTH_PEPPER: ${AUTH_PEPPER:-}
  VAULT_ADDR: ${VAULT_ADDR:-}
  RUST_LOG: ${RUST_LOG:-}
  AWAIT_RESTORE: ${AWAIT_RESTORE:-}
  # A node refuses this without the preset, so a COMPOSE_FILE that has lost docker-compose.chat.yml is noticed.
  PRESET_BACKEND_URL: ${PRESET_BACKEND_URL:-}

# The directory is mounted, because a mounted file keeps its old content when an editor replaces it.
x-configuration: &configuration ./:/etc/ciqadamq/deploy:ro

x-node: &node
  image: ${CIQADAMQ_IMAGE:-ciqadamq}
  # Passes on the further variables in .env, such as SECRETS_DIR.
  env_file: [.env]
  restart: unless-stopped
  # Longer than a drain takes; see docs/operating/deploy.md.
  stop_grace_period: 90s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Hides HAProxy's private keys from the nodes.
  tmpfs: [/etc/ciqadamq/deploy/haproxy]
  logging: &logging
    # The host's default driver, such as journald, may refuse these options.
    driver: json-file
    options: {max-size: 50m, max-file: "3"}
  networks: [nodes]
  healthcheck:
    # Checks that the node accepts clients, not only that it runs.
    test: ["CMD", "/usr/local/bin/ciqadamq", "health", "--ready"]
    interval: 5s
    timeout: 5s
    retries: 3
    start_period: 60s

services:
  node1:
    <<: *node
    # Only this service builds or pulls the image: parallel builds of one tag conflict.
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        BUILD_IMAGE: ${BUILD_IMAGE:-rust:1-bookworm}
        RUNTIME_IMAGE: ${RUNTIME_IMAGE:-debian:bookworm-slim}
        PROFILE: ${PROFILE:-production}
        FEATURES: ${FEATURES:-}
    environment: {<<: *environment, NODE_ID: 1}
    ports:
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:1883:1883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:8083:8083
      - ${API_PUBLISH_ADDR:-127.0.0.1}:8090:8090
    volumes:
      - *configuration
      - node1:/var/lib/ciqadamq

  node2:
    <<: *node
    pull_policy: never
    environment: {<<: *environment, NODE_ID: 2}
    ports:
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:1884:1883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:8084:8083
      - ${API_PUBLISH_ADDR:-127.0.0.1}:8091:8090
    volumes:
      - *configuration
      - node2:/var/lib/ciqadamq

  node3:
    <<: *node
    pull_policy: never
    environment: {<<: *environment, NODE_ID: 3}
    ports:
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:1885:1883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:8085:8083
      - ${API_PUBLISH_ADDR:-127.0.0.1}:8092:8090
    volumes:
      - *configuration
      - node3:/var/lib/ciqadamq

  haproxy:
    image: ${HAPROXY_IMAGE:-haproxy:2.8}
    restart: unless-stopped
    depends_on: [node1, node2, node3]
    entrypoint: [haproxy, -W, -db, -f, /usr/local/etc/haproxy/haproxy.cfg]
    # With the image's SIGUSR1, HAProxy would wait for its clients to leave, which MQTT clients never do.
    stop_signal: SIGTERM
    environment:
      ADMIN_SOCKET: /tmp/admin.sock
      TLS_PEM: ${TLS_PEM:-}
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    logging: *logging
    # For the admin socket. Before 1.1.8, runc ignores the option `mode` if the mount point exists, as it does at a second
    # start. A tmpfs then gets the mode of that directory, and /tmp is writable in every image.
    tmpfs: [/tmp]
    volumes: ["./haproxy:/usr/local/etc/haproxy:ro"]
    ports:
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:2883:2883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:9083:9083
      - ${PUBLISH_ADDR:-0.0.0.0}:8883:8883
      - ${PUBLISH_ADDR:-0.0.0.0}:8443:8443
    networks:
      nodes:
        # The nodes accept PROXY headers only from this address; see mqtt.proxy_protocol_from in cluster.toml.
        ipv4_address: ${NETWORK_PREFIX:-10.83.0}.250

networks:
  nodes:
    ipam:
      config:
        - subnet: ${NETWORK_PREFIX:-10.83.0}.0/24

volumes:
  node1:
  node2:
  node3:
