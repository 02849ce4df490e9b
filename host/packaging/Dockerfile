# The image of a Weft host. The build context is the project's root. See docs/operate/deployment.md for the commands.
ARG RUST=rust:1.100.1-bookworm
ARG BASE=debian:bookworm-slim

FROM ${RUST} AS build
WORKDIR /src
COPY . .
# The context has no git repository. `--build-arg WEFT_COMMIT=...` names the commit that `weft --version` shows.
ARG WEFT_COMMIT=unknown
RUN --mount=type=cache,target=/src/target --mount=type=cache,target=/usr/local/cargo/registry \
    cargo build --locked --release --package weft && cp target/release/weft /weft

FROM ${BASE}
RUN apt-get update && apt-get install --yes --no-install-recommends ca-certificates tini tzdata \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --home-dir /var/lib/weft weft \
    && install --directory --owner weft --group weft /var/lib/weft /etc/weft
COPY --from=build /weft /usr/local/bin/weft
# A release puts nats-server beside its binary. In a build from source, this pattern matches nothing.
COPY --from=build /nats-server* /usr/local/libexec/weft/
USER 10001:10001
WORKDIR /var/lib/weft
# The data folder is a subfolder of the volume, because the volume's root may belong to another user.
ENV WEFT_DATA=/var/lib/weft/data WEFT_HTTP=0.0.0.0:8080 WEFT_MONITOR=0.0.0.0:9464 WEFT_LOG_FORMAT=json
EXPOSE 8080 9464
# tini reaps the orphaned child processes of external providers.
ENTRYPOINT ["tini", "--", "weft"]
CMD ["host"]
