# The broker's image: one binary on a small base, not as root. In the root of the repository:
#
#   docker build -f deploy/Dockerfile -t ciqadamq .
#
# The cache mount needs BuildKit, which is the default since Docker 23, or Buildah. `cargo xtask image` uses either.
#
# Without a registry, pass local base images. They need:
#   BUILD_IMAGE    Rust (see rust-version in Cargo.toml), a C and a C++ compiler, make, perl, pkg-config, and cmake or apt-get
#   RUNTIME_IMAGE  the build image's glibc or a newer one, and libgcc; neither a shell nor a package manager
ARG BUILD_IMAGE=rust:1-bookworm
ARG RUNTIME_IMAGE=debian:bookworm-slim

# A release replaces this stage with the files of its tarball; see xtask/src/image/package.rs.
FROM ${BUILD_IMAGE} AS build
# For librdkafka.
RUN command -v cmake || { apt-get update && apt-get install -y --no-install-recommends cmake; }
# "dev" builds in a third of the time, for trying things out.
ARG PROFILE=production
# Cargo features besides the default ones and bridge-kafka, separated by commas.
ARG FEATURES=""
WORKDIR /src
COPY . .
# The cache keeps the downloaded and the compiled dependencies between builds.
RUN --mount=type=cache,id=ciqadamq,target=/cache,sharing=locked \
    cargo_home="${CARGO_HOME:-$HOME/.cargo}" \
    && mkdir -p "$cargo_home" /cache/registry \
    # A base image may bring its own crates.
    && { [ -e "$cargo_home/registry" ] || ln -s /cache/registry "$cargo_home/registry"; } \
    && cargo fetch --locked \
    # Cargo compares modification times, and the cache may hold a newer build of other sources.
    && find bin crates xtask -name '*.rs' -exec touch {} + \
    && cargo build --locked --profile "$PROFILE" --package ciqadamq --features "bridge-kafka,$FEATURES" --target-dir /cache/target \
    && CARGO_TARGET_DIR=/cache/target cargo xtask notices --features "$FEATURES" > THIRD-PARTY-NOTICES \
    && install -D -m 644 -t /image/usr/local/share/doc/ciqadamq LICENSE-* THIRD-PARTY-NOTICES \
    && install -D "/cache/target/$(echo "$PROFILE" | sed 's/^dev$/debug/')/ciqadamq" /image/usr/local/bin/ciqadamq
RUN install -D -m 644 deploy/ciqadamq.toml /image/etc/ciqadamq/ciqadamq.toml \
    && mkdir -p /data /image/etc/ssl/certs \
    # Root certificates for HTTPS calls to the vault, to other nodes and from plugins.
    && { cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ || true; }

FROM ${RUNTIME_IMAGE}
LABEL org.opencontainers.image.title="ciqadamq" \
      org.opencontainers.image.description="An MQTT broker for backends that talk to every device of every user" \
      org.opencontainers.image.licenses="MIT OR Apache-2.0"
COPY --from=build /image /
# A new volume takes its owner from here.
COPY --from=build --chown=10001:10001 /data /var/lib/ciqadamq
ENV CIQADAMQ_CONFIG=/etc/ciqadamq/ciqadamq.toml
WORKDIR /var/lib/ciqadamq
USER 10001:10001
VOLUME /var/lib/ciqadamq
# MQTT, MQTT over WebSocket, API; between nodes: calls, raft.
EXPOSE 1883 8083 8090 5363 6003
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s CMD ["/usr/local/bin/ciqadamq", "health"]
ENTRYPOINT ["/usr/local/bin/ciqadamq"]
