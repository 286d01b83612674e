# A site on one server, as `ciqadamq init --compose` writes it. The manual's page "One server" describes it.
#
# Everything that the site stores is in this directory, and not in Docker's volumes. So no command of Compose deletes
# data, and a copy of the stopped directory is the whole site. The file .env has the images and the sizes.

x-service: &service
  user: ${SITE_USER:?}
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # This driver limits the size of each log, whatever the engine's default is.
  logging: {driver: local}

# Directories are mounted and not files, because a mounted file keeps its old content when an editor replaces it.
# Public ports are IPv4 only: over IPv6, Docker's default network would show all clients with one address.
services:
  broker:
    <<: *service
    image: ${BROKER_IMAGE:?}
    # The broker cannot start without its certificate.
    depends_on:
      caddy: {condition: service_healthy}
    environment:
      PRESET_MEMORY: ${PRESET_MEMORY:?}
      PRESET_DISK: ${PRESET_DISK:?}
      AWAIT_RESTORE: ${AWAIT_RESTORE:-}
    mem_limit: ${PRESET_MEMORY:?}
    # The limit of memory and swap together. Docker would otherwise allow as much swap again.
    memswap_limit: ${PRESET_MEMORY:?}
    # This is longer than the broker needs to disconnect its clients.
    stop_grace_period: 90s
    healthcheck:
      test: [CMD, ciqadamq, health, --ready]
      interval: 5s
      start_period: 60s
    ports:
      - 0.0.0.0:8883:8883
      - 0.0.0.0:8084:8084
      # The API and the console have no TLS.
      - 127.0.0.1:8090:8090
    volumes:
      - ./config/broker:/etc/ciqadamq:ro
      - ./secrets:/run/secrets:ro
      - ./data/caddy/certificates:/run/certificates:ro
      - ./data/broker:/var/lib/ciqadamq

  backend:
    <<: *service
    image: ${BACKEND_IMAGE:?}
    environment:
      CIQADAMQ_API_URLS: http://broker:8090
      CIQADAMQ_API_TOKEN_FILE: /run/secrets/api-token
      CIQADAMQ_BACKEND_URL: http://backend:3000/events
      CIQADAMQ_WEBHOOK_SECRET_FILE: /run/secrets/webhook-secret
      CIQADAMQ_WS_URLS: wss://chat.example.com:8084
      # The example saves its database there once a day.
      CHAT_BACKUPS: /backups
    tmpfs: [/tmp]
    volumes:
      - ./secrets/backend:/run/secrets:ro
      - ./data/backend:/data
      - ./backups/backend:/backups

  caddy:
    <<: *service
    image: ${CADDY_IMAGE:-caddy:2.11}
    # The image's binary has this capability, and does not start without it.
    cap_add: [NET_BIND_SERVICE]
    environment:
      XDG_DATA_HOME: /data
    healthcheck:
      test: [CMD, test, -s, /data/caddy/certificates/acme-v02.api.letsencrypt.org-directory/chat.example.com/chat.example.com.crt]
      interval: 5s
      start_period: 120s
    ports:
      - 0.0.0.0:80:80
      - 0.0.0.0:443:443
    volumes:
      - ./config/caddy:/etc/caddy:ro
      - ./data/caddy:/data/caddy

  backup:
    <<: *service
    image: ${BROKER_IMAGE:?}
    entrypoint: [sh, /etc/backup/daily.sh]
    depends_on:
      broker: {condition: service_healthy}
    # The image's check is for a broker, and `up --wait` fails in Compose 2 for a disabled one.
    # The broker itself reports a missed backup.
    healthcheck:
      test: [CMD, "true"]
    volumes:
      - ./config/backup:/etc/backup:ro
      - ./secrets/backup:/run/secrets:ro
      - ./backups:/backups

  prometheus:
    <<: *service
    image: ${PROMETHEUS_IMAGE:-prom/prometheus:v3.5.0}
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.size=512MB
      # After a restart of the whole site, the last values from before it would otherwise count for five minutes,
      # and alert you that the broker is stopping. This is three scrapes, and less than any alert waits.
      - --query.lookback-delta=45s
    ports:
      - 127.0.0.1:9090:9090
    volumes:
      - ./config/prometheus:/etc/prometheus:ro
      - ./secrets/prometheus:/run/secrets:ro
      - ./data/prometheus:/prometheus

  alertmanager:
    <<: *service
    image: ${ALERTMANAGER_IMAGE:-prom/alertmanager:v0.28.1}
    command:
      - --config.file=/etc/alertmanager/alertmanager.yml
      - --storage.path=/alertmanager
      - --cluster.listen-address=
    ports:
      - 127.0.0.1:9093:9093
    volumes:
      - ./config/alertmanager:/etc/alertmanager:ro
      - ./data/alertmanager:/alertmanager

  probe:
    <<: *service
    image: ${PROBE_IMAGE:-prom/blackbox-exporter:v0.27.0}
    command: [--config.file=/etc/probe/blackbox.yml]
    volumes:
      - ./config/probe:/etc/probe:ro
