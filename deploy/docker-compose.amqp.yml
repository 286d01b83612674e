# Adds AMQP on HAProxy's port 5672. Enable the section [rabbitmq] in cluster.toml, and COMPOSE_FILE in .env.
#
# AMQP is for backends and is not encrypted here, so it is published only on 127.0.0.1 unless you set AMQP_PUBLISH_ADDR.

services:
  haproxy:
    environment:
      AMQP: "on"
    ports:
      - ${AMQP_PUBLISH_ADDR:-127.0.0.1}:5672:5672
