#!/usr/bin/env bash
# Prints the name of an image like a new Debian 12 server, with systemd, sshd, sudo and git. Builds it if it is missing.
# Postgres is not installed. Its packages are in apt's cache, so that a container can install it without a network.
set -euo pipefail

base=$("$(dirname "$0")/base-image.sh")
docker build --quiet --force-rm --network host --build-arg "BASE=$base" --tag pgstead-try-host - >/dev/null <<'END'
ARG BASE
FROM ${BASE}
ENV container=docker DEBIAN_FRONTEND=noninteractive
RUN rm -f /etc/apt/apt.conf.d/docker-clean /etc/dpkg/dpkg.cfg.d/docker && \
    echo 'APT::Install-Recommends "false"; Acquire::Retries "0";' >/etc/apt/apt.conf.d/offline && \
    apt-get update && apt-get install -y systemd-sysv dbus openssh-server procps sudo git man-db && apt-get clean && \
    apt-get install -y --download-only ca-certificates postgresql postgresql-client postgresql-contrib iproute2 nftables strace && \
    rm -f /usr/sbin/policy-rc.d && \
    systemctl mask systemd-binfmt.service proc-sys-fs-binfmt_misc.automount systemd-sysctl.service apt-daily.timer
END
echo pgstead-try-host
