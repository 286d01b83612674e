# Gives the nodes the preset `chat`. Name this file in COMPOSE_FILE in .env, directly after docker-compose.yml.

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
    API_TOKEN_BACKEND: ${API_TOKEN_BACKEND:-}
    WEBHOOK_SECRET_BACKEND: ${WEBHOOK_SECRET_BACKEND:-}
  # For a backend that runs on the host. One that listens on 127.0.0.1 also needs docker-compose.host.yml.
  extra_hosts: ["host.docker.internal:host-gateway"]

services:
  node1:
    <<: *node

  node2:
    <<: *node

  node3:
    <<: *node
