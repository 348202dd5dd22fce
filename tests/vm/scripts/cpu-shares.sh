#!/bin/bash
# Inside the machine: two clusters compete for the CPU, one with 2 busy sessions and one with 16. Prints their shares by cpu.stat.
set -euo pipefail
# shellcheck source=tests/vm/scripts/common.sh
. /payload/common.sh
export PGSTEAD_PROFILE=/var/lib/pgstead/secrets/admin.json
members=/sys/fs/cgroup/members
trap 'say "line $LINENO failed"' ERR

mkdir -p /var/lib/pgstead
mkfs.ext4 -q /dev/vdc
mount /dev/vdc /var/lib/pgstead
rmdir /var/lib/pgstead/lost+found
cat >/etc/pgstead/node.toml <<END
name = "db1"
host = "127.0.0.1"
data_dir = "/var/lib/pgstead"
run_as = "postgres"
cgroup = "$members"
reserve = { cpu = 0, memory = "256MB" }
[timing]
heartbeat_ms = 2000
probe_ms = 2000
raft_heartbeat_ms = 1500
raft_election_ms_min = 8000
raft_election_ms_max = 12000
suspicion_ms = 15000
lease_ms = 60000
END
pgstead init >/dev/null
mkdir /sys/fs/cgroup/node
bash -c "echo \$\$ >/sys/fs/cgroup/node/cgroup.procs; exec pgstead node run" >>/var/log/pgstead.log 2>&1 &
within 120 pgstead status
declare -A group uri
for name in small large; do
    timeout 600 pgstead cluster create "$name" --members 1 >/dev/null || fail "cannot create $name"
    # Ids sort by the time of their creation.
    group[$name]=$(printf '%s\n' "$members"/pgstead-* | tail -n 1)
    uri[$name]="$(pgstead --output json cluster connection "$name" | grep -oE 'postgresql://[^"?]*' | sed -n 1p)?sslmode=require"
done

echo 'DO $$ BEGIN LOOP PERFORM 1; END LOOP; END $$' >/tmp/busy.sql
load() {
    pgbench -n -c "$2" -t 1 -f /tmp/busy.sql "${uri[$1]}" >>/var/log/pgstead-clients.log 2>&1 &
    within 180 bash -c "grep -las ') DO' /dev/null \$(sed 's|.*|/proc/&/cmdline|' ${group[$1]}/sessions/cgroup.procs) | wc -l | grep -x $2"
}
# The CPU time of both clusters, the time since the boot, and the idle time of all processors, in milliseconds.
read_clocks() {
    local of_small of_large uptime idle
    read -r _ of_small <"${group[small]}/cpu.stat"
    read -r _ of_large <"${group[large]}/cpu.stat"
    read -r uptime idle </proc/uptime
    clocks=($((of_small / 1000)) $((of_large / 1000)) $((${uptime/./} * 10)) $((10#${idle/./} * 10)))
}
# Sets the small cluster's CPU time in thousandths: of the host's, of both clusters' together, and of what no other process used.
measure() {
    read_clocks
    local before=("${clocks[@]}")
    sleep 10
    read_clocks
    local used=$((clocks[0] - before[0]))
    of_host=$((used * 1000 / (clocks[2] - before[2]) / $(nproc)))
    of_both=$((used * 1000 / (used + clocks[1] - before[1])))
    of_free=$((used * 1000 / (used + clocks[3] - before[3])))
}
fraction() { printf '%d.%03d' $(($1 / 1000)) $(($1 % 1000)); }
update() { timeout 120 pgstead cluster update "$@" >/dev/null || fail "cannot update $*"; }
has_weight() { within 60 bash -c "cat ${group[$1]}/cpu.weight; [ \$(cat ${group[$1]}/cpu.weight) $2 ]"; }

load small 2
measure
say "a cluster alone gets $(fraction "$of_host") of the host, and $(fraction "$of_free") of the time that no other process used"
# The emulated daemon and its checks of the idle cluster take 7 to 14 % of the host, so the first figure varies.
[ "$of_free" -ge 980 ] || fail "a cluster cannot use an idle host; expected at least 0.980 of the time that no other process used"
[ "$of_host" -ge 850 ] || fail "the daemon and its checks take too much of the host; expected at least 0.850 for the cluster"

load large 16
has_weight small '-le 700'
has_weight large '-le 700'
measure
# The newcomer may have a burst, which the weights show.
weights=("$(cat "${group[small]}/cpu.weight")" "$(cat "${group[large]}/cpu.weight")")
say "a cluster beside a neighbour with 8 times its sessions gets $(fraction $((of_both * 2))) of its share (cpu.weight ${weights[*]})"
[ "$of_both" -ge $((900 * weights[0] / (weights[0] + weights[1]))) ] || fail "the neighbour takes more than its share"

update small --cpu 1.5
has_weight small '-ge 750'
has_weight large '-le 265'
measure
say "with 1.5 of 2 CPUs reserved, it gets $(fraction "$of_both") of both clusters' time"
[ "$of_both" -ge 675 ] || fail "the reservation does not hold"
grep -qx 'max 100000' "${group[large]}/sessions/cpu.max" || fail "a cluster without cpu_limit has a cap"

update small --cpu none --weight 9 --cpu-limit 0.5
has_weight small '-ge 780'
within 60 grep -x '50000 100000' "${group[small]}/sessions/cpu.max"
measure
say "with a limit of 0.5 CPUs, it gets $(fraction "$of_host") of the host despite its weight"
[ "$of_host" -le 280 ] || fail "cpu_limit does not hold"
kill_group /sys/fs/cgroup/node
kill_group "$members"
