#!/usr/bin/env bash
# Reboots the leader's host under a writer, and measures the pause beside that of a switchover. Needs root, and systemd's programs.
# Each of three hosts is a set of namespaces with systemd as pid 1, this machine's /usr read-only, and the unit from packaging/.
# The hosts share a private loopback network, and run no other unit. ROUNDS says how often each action is measured.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.bash
[ -n "${PGSTEAD_IN_NAMESPACE-}" ] || PGSTEAD_IN_NAMESPACE=1 exec unshare --net --mount scripts/try-reboot.sh
binary=$(realpath "${PGSTEAD_BIN:-target/debug/pgstead}")
work=$(mktemp -d /var/tmp/pgstead-try-reboot.XXXXXX)
groups=$(findmnt -nlo TARGET -t cgroup2 | head -n 1)/$(basename "$work")
hosts=(db1 db2 db3)
out=target/try-reboot
declare -A booted
export PGSTEAD_PROFILE=$work/db1/var/lib/pgstead/secrets/admin.json
ip link set lo up

pgstead() { "$binary" "$@"; }
address() { echo "127.0.${1#db}.1"; }
init_of() { pgrep --parent "${booted[$1]}"; }
on() { nsenter --target "$(init_of "$1")" --all --root --wd env -i PATH=/usr/local/bin:/usr/bin:/usr/sbin "${@:2}"; }
cluster() { pgstead cluster show app --output json | jq -r "$1"; }
leader() { cluster '.members[] | select(.role == "leader") | .node.name'; }
healthy() { same "the cluster" "healthy 2" "$(cluster '"\(.health) \([.members[] | select(.in_sync_set)] | length)"')"; }
voting() { same "the voters" "$1" "$(pgstead node list --output json | jq '[.[] | select(.votes and .observed.reachable)] | length')"; }
sql() { pgstead psql app -- -qAtc "$1"; }

make_host() {
    local root=$work/$1 unit
    mkdir -p "$root"/{dev,etc/pgstead,proc,run,sys,tmp,units/pgstead.service.d,usr,var/lib,var/log}
    chmod 1777 "$root/tmp"
    for name in bin lib lib64 sbin; do ln -s "usr/$name" "$root/$name"; done
    grep -E '^(root|postgres):' /etc/passwd >"$root/etc/passwd"
    grep -E '^(root|postgres):' /etc/group >"$root/etc/group"
    cp /etc/{os-release,ld.so.cache} "$root/etc/"
    # Without local-fs.target, a shutdown would unmount the program before the unit's ExecStop runs.
    for unit in {basic,final,local-fs,multi-user,network-online,reboot,shutdown,sysinit,umount}.target systemd-reboot.service; do
        cp "/lib/systemd/system/$unit" "$root/units/"
    done
    cp packaging/systemd/pgstead.service "$root/units/"
    # Without a capability for these limits, the unit would not start.
    printf '[Service]\nStandardOutput=append:/var/log/pgstead.log\nLimitNOFILE=%s\nOOMScoreAdjust=\n' "$(ulimit -Hn)" \
        >"$root/units/pgstead.service.d/try.conf"
    printf 'name = "%s"\nhost = "%s"\nregion = "eu"\nzone = "%s"\ndata_dir = "/var/lib/pgstead"\nrun_as = "postgres"\n' \
        "$1" "$(address "$1")" "$1" >"$root/etc/pgstead/node.toml"
}

# Runs as pid 1 of the new namespaces. The kernel's settings are read-only there, so systemd changes nothing outside.
become_host() {
    mount --bind "$1" "$1"
    cd "$1"
    mount --bind -o ro /usr usr
    mount -t tmpfs tmpfs usr/local/bin
    touch usr/local/bin/pgstead
    mount --bind -o ro "$2" usr/local/bin/pgstead
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    for device in null zero random urandom; do
        touch "dev/$device"
        mount --bind "/dev/$device" "dev/$device"
    done
    pivot_root . run
    umount --lazy run
    exec env -i container=pgstead SYSTEMD_UNIT_PATH=/units SYSTEMD_GENERATOR_PATH=/none setpriv \
        --bounding-set=-sys_time,-sys_module,-sys_rawio,-mknod /lib/systemd/systemd --unit=multi-user.target --log-target=null
}
export -f become_host

boot() {
    local group=$groups/$1-$SECONDS
    mkdir -p "$group"
    (
        echo "$BASHPID" >"$group/cgroup.procs"
        exec unshare --mount --pid --ipc --uts --cgroup --kill-child bash -ec 'become_host "$@"' - "$work/$1" "$binary"
    ) >>"$out/$1-boot.log" 2>&1 </dev/null &
    booted[$1]=$!
    wait_for 60 "systemd on $1" has_booted "$1"
}
has_booted() { same "pid 1" systemd "$(cat "/proc/$(init_of "$1")/comm")" && on "$1" systemctl is-active multi-user.target; }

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

clean_up() {
    [ $? -eq 0 ] || echo "the logs are in $out" >&2
    rm -f "$work/writes"
    for job in $(jobs -pr); do kill -KILL "$job" || true; done
    wait 2>/dev/null
    for host in "${hosts[@]}"; do cp "$work/$host/var/log/pgstead.log" "$out/$host.log" || true; done
    [ ! -d "$groups" ] || wait_for 30 "the end of the hosts" find "$groups" -depth -type d -delete
    rm -rf --one-file-system "$work"
}

rm -rf "$out"
mkdir -p "$out"
trap clean_up EXIT

step "boot three hosts, and create a cluster"
for host in "${hosts[@]}"; do
    make_host "$host"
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
