# The broker's image: one binary on a small base, not as root. In the root of the repository:
#
#   docker build -f deploy/Dockerfile -t ciqadamq .
#
# Without a registry, pass local base images. They need:
#   BUILD_IMAGE    Rust (see rust-version in Cargo.toml), a C and a C++ compiler, make, perl, pkg-config
#   RUNTIME_IMAGE  the build image's glibc or a newer one, and libgcc; neither a shell nor a package manager
ARG BUILD_IMAGE=rust:1-bookworm
ARG RUNTIME_IMAGE=debian:bookworm-slim

# Extracts the manifests, so that the dependencies are rebuilt only when a manifest changes.
FROM ${BUILD_IMAGE} AS manifests
WORKDIR /src
COPY . .
RUN sh deploy/skeleton.sh /skeleton

FROM ${BUILD_IMAGE} AS build
# "dev" builds in a third of the time, for trying things out.
ARG PROFILE=release
WORKDIR /src
COPY --from=manifests /skeleton .
# Use the protobuf compiler from a crate unless the image has one.
RUN cargo fetch --locked \
    && { command -v protoc >/dev/null || ln -s "$(find "${CARGO_HOME:-$HOME/.cargo}" -type f -path \
        "*/protoc-bin-vendored-linux-$(uname -m | sed s/aarch64/aarch_64/)-*/bin/protoc")" /usr/local/bin/protoc; } \
    && chmod a+x "$(readlink -f "$(command -v protoc)")"
RUN cargo build --locked --profile "$PROFILE" --package ciqadamq
COPY . .
# Touch the sources. Otherwise cargo could reuse the newer build of the empty placeholders.
RUN find bin crates -name '*.rs' -exec touch {} + \
    && cargo build --locked --profile "$PROFILE" --package ciqadamq \
    && install -D "target/$(echo "$PROFILE" | sed 's/^dev$/debug/')/ciqadamq" /image/usr/local/bin/ciqadamq \
    && install -D -m 644 deploy/ciqadamq.toml /image/etc/ciqadamq/ciqadamq.toml \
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
