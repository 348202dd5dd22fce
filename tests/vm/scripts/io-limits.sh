#!/bin/bash
# Inside the machine: a member on LVM whose spec limits its writes. The kernel holds its Postgres to that, whatever is killed, and lets
# go when the spec does.
set -euo pipefail
. /payload/common.sh
export PGSTEAD_PROFILE=/var/lib/pgstead/secrets/admin.json
unit=/sys/fs/cgroup/system.slice/pgstead.service
members=/sys/fs/cgroup/pgstead-members

# As systemd 258 and 259 start a unit: in its own group, which must take it, and from there in that of its `DelegateSubgroup`.
start_daemon() {
    local group=${1:-$unit/daemon}
    mkdir -p "$group"
    bash -c "echo \$\$ >$(dirname "$group")/cgroup.procs && echo \$\$ >$group/cgroup.procs && exec pgstead node run" \
        >>/var/log/pgstead.log 2>&1 &
    daemon=$!
}
# What systemd does by the unit file once the daemon has ended, in a group of its own in the unit.
stop_post() {
    local line
    line=$(sed -n 's/^ExecStopPost=-//p' /payload/pgstead.service)
    line=${line//%n/pgstead.service}
    mkdir -p "$unit/.control"
    bash -c "echo \$\$ >$unit/.control/cgroup.procs; eval \"\$1\"" - "${line//\$\$/\$}"
}
kill_daemon() {
    kill -9 "$daemon"
    wait "$daemon" 2>/dev/null || true
}
sql() { pgstead psql app -- -At -c "$1"; }
# 24 MB of log, on disk before it returns; in milliseconds.
write_much() {
    local begun
    begun=$(date +%s%N)
    sql "INSERT INTO t SELECT repeat(md5(i::text), 32) FROM generate_series(1, 24000) AS i" >/dev/null
    echo $((($(date +%s%N) - begun) / 1000000))
}
guard() { grep -o '"pid":[0-9]*' /var/lib/pgstead/run/*/guard.json | tr -dc '0-9\n'; }
postmaster() { head -n 1 "$data/pgdata/postmaster.pid"; }
device() { findmnt -n -o MAJ:MIN --target "$data" | tr -d " "; }
# The only member's group below $1 says so.
limited() { grep -qx "$(device) rbps=max wbps=$2 riops=max wiops=$3" "$1"/pgstead-*/io.max || { cat "$1"/pgstead-*/io.max; false; }; }
unlimited() { [ -z "$(cat "$1"/pgstead-*/io.max)" ] || { cat "$1"/pgstead-*/io.max; false; }; }
# The postmaster is in it, and the guard beside it.
inside() { grep -qx "$(guard)" "$1"/guard-*/cgroup.procs && grep -qx "$(postmaster)" "$1"/pgstead-*/sessions/cgroup.procs; }
export -f guard postmaster device limited unlimited inside

pgstead pool create nvme --device /dev/vdc --yes
cat >/etc/pgstead/node.toml <<'END'
name = "db1"
host = "127.0.0.1"
data_dir = "/var/lib/pgstead"
run_as = "postgres"
[[pool]]
name = "nvme"
driver = "lvm"
volume_group = "nvme"
thin_pool = "pool"
volume_size_gib = 3
END
pgstead init
start_daemon
within 60 pgstead status
timeout 300 pgstead cluster create app --members 1 || fail "the cluster does not come to be"
within 60 pgstead psql app -- -At -c "CREATE TABLE t (text text)"
export data=$(ls -d /var/lib/pgstead/volumes/nvme/*/data)
inside "$members" || fail "a Postgres without limits is not in its group"
unlimited "$members" || fail "nobody has asked for limits"
free=$(write_much)

timeout 60 pgstead cluster update app --io-write-rate 4MB || fail "limits cannot be set"
within 20 bash -c "limited $members 4194304 max"
within 20 bash -c 'pgstead cluster show app | grep "write_rate = 4MB, for each member"'
slow=$(write_much)
say "24 MB take $free ms without a limit, and $slow ms with one of 4 MB a second"
[ "$slow" -ge 5000 ] || fail "the limit does not hold"
[ "$free" -lt "$slow" ] || fail "it is as slow without one"

timeout 60 pgstead cluster update app --io-write-rate none --io-write-iops 5000 || fail "limits cannot be changed"
within 20 bash -c "limited $members max 5000"
timeout 60 pgstead cluster update app --io-write-iops none || fail "limits cannot be taken away"
within 20 bash -c "unlimited $members"
say "limits are changed and taken away while Postgres runs"

grep -qx max "$members"/pgstead-*/memory.high || fail "nobody has limited the memory"
timeout 60 pgstead cluster update app --memory 512MB || fail "the memory cannot be set"
within 20 bash -c "grep -qx 536870912 $members/pgstead-*/memory.high"
say "the kernel holds a member to its memory"

grep -qw cpu "$members/cgroup.subtree_control" || fail "members do not get equal shares of the CPU"
within 60 bash -c "grep -q '^Max data size *[0-9]' /proc/$(postmaster)/limits"
large="SELECT cardinality(array_agg(repeat('x', 1000000))) FROM generate_series(1, 600)"
if sql "$large" 2>/tmp/large.log; then fail "a query got more than the member's memory"; fi
grep -q "out of memory" /tmp/large.log || fail "an oversized query did not fail for lack of memory"
# Each of these sessions holds 200 MB, which is within its own limit.
holders=()
for _ in 1 2 3 4; do
    sql "SELECT length(held), pg_sleep(20) FROM (SELECT repeat(i::text, 200000000) AS held FROM generate_series(1, 1) AS i OFFSET 0) AS one" \
        >/dev/null 2>&1 &
    holders+=($!)
done
within 120 bash -c "pgstead cluster show app | grep -q memory_exhausted"
wait "${holders[@]}" || true
within 60 bash -c "grep -qx 536870912 $members/pgstead-*/memory.high"
[ "$(sql "SELECT 1")" = 1 ] || fail "the member does not answer after a shortage of memory"
say "an oversized query fails, and many large sessions do not stall the member"

timeout 60 pgstead cluster update app --io-write-rate 4MB || fail "limits cannot be set again"
within 20 bash -c "limited $members 4194304 max"
before=$(postmaster)
kill_daemon
limited "$members" 4194304 max || fail "the limit went with the daemon"
start_daemon
echo "$(device) wbps=max" >"$(echo "$members"/pgstead-*/io.max)"
within 30 bash -c "limited $members 4194304 max"
[ "$(postmaster)" = "$before" ] || fail "Postgres was started anew"
say "limits outlive the daemon, and what another hand changes is put right"

old=$(guard)
kill -9 "$old"
within 60 bash -c "[ \$(guard) != $old ] && pgstead psql app -- -At -c 'SELECT 1'"
within 20 bash -c "inside $members && limited $members 4194304 max"
[ "$(write_much)" -ge 5000 ] || fail "the limit does not hold after the guard's end"
say "limits hold for the next guard's Postgres"

kill_group "$unit"
kill_group "$members"
rmdir "$members"/pgstead-*/*/ "$members"/*/ "$members" "$unit"/daemon
umount /var/lib/pgstead/volumes/nvme/*
vgchange -q -an nvme
start_daemon
within 60 pgstead psql app -- -At -c "SELECT 1"
inside "$members" && limited "$members" 4194304 max || fail "Postgres was started before its limits were there"
say "and the host begins anew"

# As an earlier build has left it: members are in the unit, whose group gives them controllers.
kill_daemon
before=$(postmaster)
old=$unit/$(basename "$members"/pgstead-*)
mkdir "$old"
for group in /sys/fs/cgroup "$(dirname "$unit")" "$unit"; do echo "+io +memory" >"$group/cgroup.subtree_control"; done
until [ -z "$(cat "$members"/{guard-*,pgstead-*/*}/cgroup.procs)" ]; do
    for pid in $(cat "$members"/{guard-*,pgstead-*/*}/cgroup.procs); do echo "$pid" >"$old/cgroup.procs" || true; done
done
! bash -c "echo \$\$ >$unit/cgroup.procs" 2>/dev/null || fail "the kernel would take a process here, so this shows nothing"
stop_post
[ -z "$(cat "$unit/cgroup.subtree_control")" ] || fail "the unit file leaves controllers in the unit"
grep -qx "$before" "$old/cgroup.procs" || fail "a member did not run on where it was"
start_daemon
within 60 bash -c "inside $members && limited $members 4194304 max"
[ "$(postmaster)" = "$before" ] || fail "Postgres was started anew"
say "a daemon starts where an earlier build has left members in its unit, and moves them out of it"

# As another earlier build has left it: the guard and Postgres are in the member's cgroup, which has no children.
kill_daemon
member=$(echo "$members"/pgstead-*)
for name in $(cat "$member/cgroup.subtree_control"); do echo "-$name" >"$member/cgroup.subtree_control"; done
for pid in $(cat "$members"/{guard-*,pgstead-*/*}/cgroup.procs); do echo "$pid" >"$member/cgroup.procs" || true; done
within 20 rmdir "$member"/*/ "$members"/guard-*
start_daemon
within 60 bash -c "inside $members && grep -w cpu $member/cgroup.subtree_control"
[ "$(postmaster)" = "$before" ] || fail "Postgres was restarted"
say "the cgroup of a running member is divided"

# A daemon that was started all the same, as systemd 254 to 257 do, leaves the unit as the next start needs it.
kill_daemon
echo "+io +memory" >"$unit/cgroup.subtree_control"
mkdir -p "$unit/daemon"
bash -c "echo \$\$ >$unit/daemon/cgroup.procs && exec pgstead node run" >>/var/log/pgstead.log 2>&1 &
daemon=$!
within 60 bash -c "[ -z \"\$(cat $unit/cgroup.subtree_control)\" ]"

kill_daemon
sed -i '1i cgroup = "/sys/fs/cgroup/other"' /etc/pgstead/node.toml
before=$(postmaster)
start_daemon
within 60 bash -c "inside /sys/fs/cgroup/other && limited /sys/fs/cgroup/other 4194304 max"
[ "$(postmaster)" = "$before" ] || fail "Postgres was started anew"
say "a Postgres that runs is brought into another group"

kill_daemon
sed -i 1d /etc/pgstead/node.toml
start_daemon /sys/fs/cgroup/node/elsewhere
within 60 bash -c "pgstead cluster show app --output json | grep -q 'runs on as before: the daemon.s cgroup /sys/fs/cgroup/node/elsewhere'"
timeout 60 pgstead cluster update app --io-write-rate none || fail "limits cannot be taken away where there are none"
within 20 bash -c "! pgstead cluster show app --output json | grep -q io_limits_not_applied"
say "where there is no group for members, a finding says so"

kill_daemon
start_daemon
within 60 pgstead psql app -- -At -c "SELECT 1"
timeout 60 pgstead cluster delete app --now --yes || fail "the cluster is not deleted"
kill_daemon
start_daemon
within 30 bash -c "! ls -d $members/*/"
say "nothing is left of a member that is gone"
kill_group "$unit"
