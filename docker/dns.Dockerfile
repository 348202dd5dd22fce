# The resolver of compose.yaml: unbound, with a stub zone for the clusters' names.
ARG BASE=debian:bookworm-slim

FROM ${BASE}
RUN apt-get update && \
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends unbound && \
    apt-get clean && \
    rm -rf /var/lib/apt/lists/* /etc/unbound/*.key /etc/unbound/*.pem
COPY dns.conf /etc/unbound/unbound.conf
# Docker lets every user of a container listen on port 53.
USER 999:999
CMD ["/usr/sbin/unbound", "-d"]
