#!/usr/bin/env bash
# Reboots the leader's host under a writer, and measures the pause beside that of a switchover. Needs root, and systemd's programs.
# The hosts are those of scripts/systemd-hosts.bash, with the unit from packaging/. ROUNDS says how often each action is measured.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.bash
[ -n "${PGSTEAD_IN_NAMESPACE-}" ] || PGSTEAD_IN_NAMESPACE=1 exec unshare --net --mount scripts/try-reboot.sh
binary=$(realpath "${PGSTEAD_BIN:-target/debug/pgstead}")
out=target/try-reboot
source scripts/systemd-hosts.bash

install_by_hand() {
    cp packaging/systemd/pgstead.service "$work/$1/units/"
    mkdir "$work/$1/etc/pgstead"
    printf 'name = "%s"\nhost = "%s"\nregion = "eu"\nzone = "%s"\ndata_dir = "/var/lib/pgstead"\nrun_as = "postgres"\n' \
        "$1" "$(address "$1")" "$1" >"$work/$1/etc/pgstead/node.toml"
}

reboot_host() {
    on "$1" systemctl --no-block --job-mode=replace-irreversibly start reboot.target
    # The kernel reports a reboot of a pid namespace as a signal.
    wait "${booted[$1]}" 2>/dev/null || true
    boot "$1"
}

maintain_host() {
    pgstead node maintain "$1" >/dev/null 2>>"$out/commands.log"
    reboot_host "$1"
    pgstead node maintain "$1" --done >/dev/null 2>>"$out/commands.log"
}

switch_over() { pgstead cluster switchover app >/dev/null 2>>"$out/commands.log"; }
restart_daemon() { on "$1" systemctl restart pgstead; }
has_written() { [ "$(wc -l <"$work/acknowledged")" -gt "$1" ]; }

# write URI: inserts rows through one session. An error ends the session, is counted, and a new session goes on.
write() {
    while [ -e "$work/writes" ]; do
        while [ -e "$work/writes" ] && sleep 0.01; do echo 'INSERT INTO written DEFAULT VALUES RETURNING id;'; done |
            psql -XqAt -v ON_ERROR_STOP=1 "$1" >>"$work/acknowledged" 2>>"$out/writer.log" || echo >>"$work/errors"
    done
}

# measure ACTION: runs it for the leader's host, while one session writes through the gateway of another host.
measure() {
    local host gateway writer epoch pause errors lost
    host=$(leader)
    epoch=$(cluster .epoch)
    gateway=$(if [ "$host" = db1 ]; then address db2; else address db1; fi)
    sql 'TRUNCATE written'
    truncate --size 0 "$work"/{writes,acknowledged,errors}
    write "$(cat "$work/app/read_write.uri")&host=$gateway&port=$(cluster .ports.read_write)" &
    writer=$!
    wait_for 30 "the first writes" has_written 20
    "$1" "$host"
    wait_for 120 "a healthy cluster" healthy
    wait_for 30 "more writes" has_written "$(wc -l <"$work/acknowledged")"
    rm "$work/writes"
    wait "$writer"
    pause=$(sql 'SELECT ceil(1000 * extract(epoch FROM max(gap))) FROM (SELECT at - lag(at) OVER (ORDER BY id) AS gap FROM written) AS t')
    errors=$(wc -l <"$work/errors")
    lost=$(sql 'SELECT id FROM written' | sort | comm -13 - <(sort "$work/acknowledged") | wc -l)
    echo "$1 $pause $errors" >>"$out/results.txt"
    step "$1 for $host: longest pause $pause ms, $errors errors"
    same "the acknowledged rows that $1 has lost" 0 "$lost"
    if [ "$1" = restart_daemon ]; then
        same "the epoch after a restart of the daemon" "$epoch" "$(cluster .epoch)"
    else
        [ "$(leader)" != "$host" ] || fail "$host still leads after $1"
        same "the epoch after $1" $((epoch + 1)) "$(cluster .epoch)"
    fi
}

step "boot three hosts, and create a cluster"
for host in "${hosts[@]}"; do
    make_host "$host"
    install_by_hand "$host"
    boot "$host"
    if [ "$host" = db1 ]; then
        on db1 pgstead init >/dev/null
    else
        pgstead token create --output json | jq -r .token | on "$host" pgstead node join --token - >/dev/null
    fi
    mkdir "$work/$host/units/multi-user.target.wants"
    ln -s ../pgstead.service "$work/$host/units/multi-user.target.wants/"
    on "$host" systemctl start pgstead
    [ "$host" != db1 ] || wait_for 60 "the first node" voting 1
done
wait_for 120 "three voters" voting 3
pgstead cluster create app >/dev/null 2>>"$out/commands.log"
wait_for 120 "a healthy cluster" healthy
pgstead cluster connection app --save "$work/app" >/dev/null
sql 'CREATE TABLE written (id bigserial, at timestamptz DEFAULT clock_timestamp())'

actions=(restart_daemon switch_over reboot_host maintain_host)
for _ in $(seq "${ROUNDS:-3}"); do
    for action in "${actions[@]}"; do measure "$action"; done
done
for action in "${actions[@]}"; do
    grep "^$action " "$out/results.txt" | sort -nk 2 | awk '{ ms[NR] = $2; errors += $3 }
        END { printf "%-15s pause: median %d ms, longest %d ms; %d errors\n", $1, ms[int((NR + 1) / 2)], ms[NR], errors }'
done
same "the writer's errors" 0 "$(awk '{ errors += $3 } END { print errors }' "$out/results.txt")"
step "passed"
