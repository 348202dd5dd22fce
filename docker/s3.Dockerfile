# The S3 store of compose.yaml: SeaweedFS, which keeps objects on disk and supports conditional writes.
ARG BASE=debian:bookworm-slim

# Debian has no package of it. conda-forge has one, and py-rattler is a client for that.
FROM ${BASE} AS fetch
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates python3-pip
ENV SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt
RUN pip install --break-system-packages py-rattler==0.28.0
# os._exit skips the interpreter's shutdown, during which rattler's threads may still run.
RUN python3 -c 'import os; from asyncio import run; from rattler import VirtualPackage, install, solve; \
run(install(run(solve(["conda-forge"], ["seaweedfs==4.18"], virtual_packages=VirtualPackage.detect())), "/opt/s3")); os._exit(0)'

FROM ${BASE}
COPY --from=fetch /opt/s3/bin/weed /usr/local/bin/
# The same user id as in the image of pgstead, which reads the access key.
RUN install -d -o 999 -g 999 /var/lib/s3 /var/lib/s3-key
COPY s3.sh /usr/local/bin/
USER 999:999
WORKDIR /var/lib/s3
CMD ["/usr/local/bin/s3.sh"]
