# One pgstead node with Postgres. docs/start/docker.md describes the arguments and the environment.
#   docker build -f docker/Dockerfile -t pgstead .
ARG BASE=debian:bookworm-slim

FROM ${BASE} AS build
# A built binary in the context. Without it, the context is compiled.
ARG BINARY=
# Debian's rustc is too old. Its -web packages follow Rust's releases.
RUN [ -n "$BINARY" ] || { apt-get update && apt-get install -y --no-install-recommends ca-certificates cargo-web gcc libc6-dev; }
WORKDIR /src
COPY . .
RUN if [ -n "$BINARY" ]; then install "$BINARY" /pgstead; else \
        cargo build --profile dist --locked -p pgstead && \
        install --strip target/dist/pgstead /pgstead && rm -r target; \
    fi

FROM ${BASE}
ARG POSTGRES=15
# The compiler for queries would be a third of the image. Postgres runs without it.
ARG JIT=off
# The user id is fixed, so that volumes outlive the image. No private key may be shared by all copies of an image.
RUN groupadd --system --gid 999 postgres && \
    useradd --system --uid 999 --gid 999 --home-dir /var/lib/postgresql --shell /bin/bash postgres && \
    mkdir -p /etc/postgresql-common/createcluster.d && \
    echo 'create_main_cluster = false' >/etc/postgresql-common/createcluster.d/pgstead.conf && \
    apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "postgresql-$POSTGRES" ca-certificates curl jq tini && \
    apt-get clean && \
    rm -rf /var/lib/apt/lists/* /usr/share/locale/*/ /etc/ssl/private/ssl-cert-snakeoil.key && \
    if [ "$JIT" = off ]; then rm -rf /usr/lib/*/libLLVM* /usr/lib/*/libz3* /usr/lib/postgresql/*/lib/llvmjit* /usr/lib/postgresql/*/lib/bitcode; fi && \
    install -d -o postgres -g postgres /etc/pgstead /var/lib/pgstead /var/lib/pgstead-admin /var/lib/pgstead-app
COPY docker/image/ /usr/local/lib/pgstead/
COPY --from=build /pgstead /usr/local/bin/

USER 999:999
ENV PGSTEAD_PROFILE=/var/lib/pgstead-admin/admin.json
VOLUME /var/lib/pgstead
EXPOSE 7480 6400 6401 6402 7453 7453/udp
HEALTHCHECK --interval=5s --timeout=4s --start-period=2m CMD ["/usr/local/lib/pgstead/ready.sh"]
# Guards and the gateway outlive the daemon, so process 1 must reap orphans.
ENTRYPOINT ["tini", "--"]
CMD ["/usr/local/lib/pgstead/node.sh"]
