#!/usr/bin/env bash
# Times the console's pages on an invented deployment that is larger than one machine can run.
#
# Usage: scripts/time-pages.sh SAMPLE_CONSOLE CLUSTERS HOSTS
set -euo pipefail

coproc server { exec "$1" 0 "$2" "$3" trouble; }
server_pid=$!
trap 'kill "$server_pid"' EXIT
read -r site <&"${server[0]}"

fetches=21
printf '\n%s invented clusters on %s hosts, %s fetches of each page\n%-24s %7s %9s %9s\n' "$2" "$3" "$fetches" page kB "median ms" "worst ms"
for path in "" /findings /clusters /hosts /hosts/db2 /backups /events /access /clusters/orders /clusters/orders/charts; do
    for ((fetch = 0; fetch < fetches; fetch++)); do
        curl --silent --show-error --fail --output /dev/null --write-out '%{time_total} %{size_download}\n' "$site$path"
    done | sort -n | awk -v page="/ui$path" '
        { ms[NR] = $1 * 1000; bytes = $2 }
        END { printf "%-24s %7.1f %9.1f %9.1f\n", page, bytes / 1000, ms[int((NR + 1) / 2)], ms[NR] }'
done
