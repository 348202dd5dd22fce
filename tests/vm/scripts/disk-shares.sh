#!/bin/bash
# Inside the machine: one cluster floods the disk of a node that holds another's standby. The flood is limited, and replication is not.
# Then a leader gets no CPU at all, and its guard still ends its lease.
set -euo pipefail
# shellcheck source=tests/vm/scripts/common.sh
. /payload/common.sh
export PGSTEAD_PROFILE=/var/lib/pgstead-1/secrets/admin.json
groups=/sys/fs/cgroup
lease_s=30

pgstead pool create nvme --device /dev/vdc --yes >/dev/null
mkdir -p /var/lib/pgstead-2
mkfs.ext4 -q /dev/vdd
mount /dev/vdd /var/lib/pgstead-2
rmdir /var/lib/pgstead-2/lost+found
for n in 1 2; do
    cat >"/etc/pgstead/n$n.toml" <<END
name = "n$n"
host = "127.0.0.1$n"
data_dir = "/var/lib/pgstead-$n"
run_as = "postgres"
cgroup = "$groups/members$n"
disk_rate = "10MB"
[timing]
heartbeat_ms = 2000
raft_heartbeat_ms = 1500
raft_election_ms_min = 8000
raft_election_ms_max = 12000
suspicion_ms = 15000
lease_ms = ${lease_s}000
END
done
printf '[[pool]]\nname = "default"\ndriver = "lvm"\nvolume_group = "nvme"\nthin_pool = "pool"\nvolume_size_gib = 2\n' >>/etc/pgstead/n1.toml
mkdir "$groups/nodes"
echo +pids >"$groups/cgroup.subtree_control"
start_node() {
    bash -c "echo \$\$ >$groups/nodes/cgroup.procs; exec pgstead node run --config /etc/pgstead/n$1.toml" >>"/var/log/pgstead-$1.log" 2>&1 &
}
# Ids sort by the time of their creation.
newest_on() { printf '%s\n' "$groups/members$1"/pgstead-* | tail -n 1; }
holds() {
    local pid
    while read -r pid; do
        if grep -qas "$2" "/proc/$pid/cmdline"; then return; fi
    done <"$1/cgroup.procs"
    return 1
}
export -f holds

pgstead init --config /etc/pgstead/n1.toml >/dev/null
start_node 1
within 120 pgstead status
timeout 600 pgstead cluster create flood --members 1 >/dev/null || fail "cannot create flood"
flood=$(newest_on 1)
volume=$(echo /var/lib/pgstead-1/volumes/default/*/data)
pgstead token create --output json | grep -oE '"token": *"[^"]*"' | cut -d'"' -f4 >/tmp/token
within 120 bash -c "pgstead node join --config /etc/pgstead/n2.toml --token - </tmp/token"
start_node 2
within 120 bash -c 'pgstead node list | grep -c " reachable" | grep -qx 2'
timeout 600 pgstead cluster create app --members 2 --memory 256MB >/dev/null || fail "cannot create app"
standby=$(newest_on 1)
leader=$(newest_on 2)
within 60 bash -c "holds $standby/replication walreceiver && holds $standby/replication startup && holds $leader/replication walsender"
within 60 grep -x 268435456 "$standby/memory.low"
within 60 grep -x 268435456 "$groups/members1/memory.low"
grep -qx '[0-9]\+' "$standby/pids.max" || fail "a member may fork without end"
say "replication runs beside the sessions, and reserved memory is protected"

# The emulated disk is the host's memory. This limit above all members gives it a speed.
echo "$(findmnt -n -o MAJ:MIN --target "$volume" | tr -d ' ') wbps=$((20 << 20))" >"$groups/members1/io.max"
write_40_mb() { bash -c "echo \$\$ >$flood/sessions/cgroup.procs; exec dd if=/dev/zero of=$volume/flood bs=1M count=40 oflag=direct conv=notrunc status=none"; }
(while [ ! -e /tmp/enough ]; do write_40_mb; done) &
flooding=$!
within 90 grep 'wbps=[0-9]' "$flood/sessions/io.max"
within 30 grep 'rbps=[0-9]* wbps=max' "$standby/sessions/io.max"
[ -z "$(cat "$standby/io.max" "$standby/replication/io.max")" ] || fail "replication has a limit"
within 60 pgstead psql app -- -c "CREATE TABLE t AS SELECT generate_series(1, 10000)"
touch /tmp/enough
wait "$flooding"
begun=$(date +%s%3N)
write_40_mb
took=$(($(date +%s%3N) - begun))
say "under contention 40 MB take $took ms, and the standby beside them acknowledges commits"
[ "$took" -ge 3400 ] || fail "the flood is not held to the disk's rate"
timeout 120 pgstead cluster update app --durability asynchronous >/dev/null || fail "cannot change the durability"
within 90 bash -c "! grep . $flood/sessions/io.max $standby/sessions/io.max"
say "the limits end with the contention"

within 60 bash -c "pgstead psql app -- -At -c 'SHOW synchronous_standby_names' | grep -x ''"
kill_group "$groups/nodes"
echo 1 >"$leader/cgroup.freeze"
begun=$SECONDS
within $((lease_s + 5)) grep -x 'populated 0' "$leader/cgroup.events"
say "the guard ends a leader without CPU after $((SECONDS - begun)) s, with a lease of $lease_s s"
kill_group "$groups/members1"
