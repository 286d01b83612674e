# Gives the nodes the preset `chat`. Name this file in COMPOSE_FILE in .env, directly after docker-compose.yml.
# It needs Compose 2.24.4 or later.
#
# Only HAProxy's TLS ports are public. The plain ports are published on 127.0.0.1 unless you set PLAIN_PUBLISH_ADDR.

x-node: &node
  # The store's limits follow from the two sizes.
  mem_limit: ${PRESET_MEMORY:-4GB}
  # The limit of memory and swap together. Docker would otherwise allow as much swap again.
  memswap_limit: ${PRESET_MEMORY:-4GB}
  environment:
    CIQADAMQ_CONFIG: /etc/ciqadamq/deploy/preset-chat.toml
    PRESET_MEMORY: ${PRESET_MEMORY:-4GB}
    PRESET_DISK: ${PRESET_DISK:-20GB}
    PRESET_BACKEND_URL: ${PRESET_BACKEND_URL?must be set in .env, see .env.example}
    API_TOKEN_BACKEND: ${API_TOKEN_BACKEND?must be set in .env, see .env.example}
    WEBHOOK_SECRET_BACKEND: ${WEBHOOK_SECRET_BACKEND?must be set in .env, see .env.example}
  # For a backend that runs on the host.
  extra_hosts: ["host.docker.internal:host-gateway"]

services:
  node1:
    <<: *node
    ports: !override
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:1883:1883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:8083:8083
      - ${API_PUBLISH_ADDR:-127.0.0.1}:8090:8090

  node2:
    <<: *node
    ports: !override
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:1884:1883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:8084:8083
      - ${API_PUBLISH_ADDR:-127.0.0.1}:8091:8090

  node3:
    <<: *node
    ports: !override
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:1885:1883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:8085:8083
      - ${API_PUBLISH_ADDR:-127.0.0.1}:8092:8090

  haproxy:
    ports: !override
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:2883:2883
      - ${PLAIN_PUBLISH_ADDR:-127.0.0.1}:9083:9083
      - ${PUBLISH_ADDR:-0.0.0.0}:8883:8883
      - ${PUBLISH_ADDR:-0.0.0.0}:8443:8443
