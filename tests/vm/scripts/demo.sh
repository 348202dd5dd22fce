#!/bin/bash
# Inside the machine: the demo, with its failover, its backup and its restore of a dropped table.
set -euo pipefail
# shellcheck source=/dev/null
. /payload/common.sh

mkfs.ext4 -q /dev/vdc
mount /dev/vdc /var/tmp
chmod 1777 /var/tmp
say "the processor is $(uname -m), with Linux $(uname -r)"
TMPDIR=/var/tmp pgstead demo --no-keep
