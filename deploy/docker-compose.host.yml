# Lets the nodes reach a backend that listens on 127.0.0.1 of a Linux host. Add this file to COMPOSE_FILE in .env.
#
# In a container, host.docker.internal is the host's address on Docker's bridge, where such a backend does not listen.
# This service listens there, and forwards each request.

services:
  host-backend:
    image: ${HAPROXY_IMAGE:-haproxy:2.8}
    restart: unless-stopped
    entrypoint: [haproxy, -W, -db, -f, /usr/local/etc/haproxy/host.cfg]
    stop_signal: SIGTERM
    network_mode: host
    extra_hosts: ["host.docker.internal:host-gateway"]
    environment:
      BACKEND_PORT: ${HOST_BACKEND_PORT:-3000}
      NODES_NETWORK: ${NETWORK_PREFIX:-10.83.0}.0/24
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    logging:
      driver: json-file
      options: {max-size: 50m, max-file: "3"}
    # Hides the private keys of the other HAProxy.
    tmpfs: [/usr/local/etc/haproxy/certs]
    volumes: ["./haproxy:/usr/local/etc/haproxy:ro"]
