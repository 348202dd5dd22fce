# shellcheck shell=bash
# Sourced after common.sh. It makes three hosts, each with a network namespace, a cgroup and a disk that can drop writes.
# `deploy` starts their nodes, a cluster of three, and a client that never stops writing.
export PGSTEAD_PROFILE=/tmp/admin.json
export DM_DISABLE_UDEV=1
disks=([1]=/dev/vdc [2]=/dev/vdd [3]=/dev/vde)
acked=/tmp/acked
# The writer starts in the background, and its first reader may be quicker.
touch "$acked"

ip link add br0 type bridge
ip addr add 10.77.0.254/24 dev br0
ip link set br0 up
for n in 1 2 3; do
    ip netns add "n$n"
    ip link add "v$n" type veth peer name eth0 netns "n$n"
    ip link set "v$n" master br0 up
    ip -n "n$n" addr add "10.77.0.$n/24" dev eth0
    ip -n "n$n" link set eth0 up
    ip -n "n$n" link set lo up
    mkdir -p "/sys/fs/cgroup/n$n"
done
# LVM must see the device in front of each disk, and not the disk behind it.
sed -i 's|^devices {|devices {\n    global_filter = [ "r\|^/dev/vd\|" ]|' /etc/lvm/lvmlocal.conf
for n in 1 2 3; do dmsetup create "flaky$n" --table "0 $(blockdev --getsz "${disks[$n]}") linear ${disks[$n]} 0"; done
# Writes to the disk wait until `forget_writes` or `keep_writes`.
halt_disk() { dmsetup suspend --noflush --nolockfs "flaky$1"; }
forget_writes() {
    dmsetup load "flaky$1" --table "0 $(blockdev --getsz "${disks[$1]}") flakey ${disks[$1]} 0 0 3600 1 drop_writes"
    dmsetup resume "flaky$1"
}
keep_writes() {
    halt_disk "$1"
    dmsetup load "flaky$1" --table "0 $(blockdev --getsz "${disks[$1]}") linear ${disks[$1]} 0"
    dmsetup resume "flaky$1"
}

in_node() { nsenter --net="/run/netns/n$1" "${@:2}"; }
start_node() {
    in_node "$1" bash -c "echo \$\$ >/sys/fs/cgroup/n$1/cgroup.procs; exec pgstead node run --config /etc/pgstead/n$1.toml" \
        >>"/var/log/pgstead-$1.log" 2>&1 &
}
kill_node() { kill_group "/sys/fs/cgroup/n$1"; }
# A host that boots has no volume mounted or active.
forget_mounts() {
    for place in /var/lib/pgstead-"$1"/volumes/nvme/*/; do
        ! mountpoint -q "$place" || umount "$place"
    done
    vgchange -q -an "nvme$1"
}
member() { pgstead member list --cluster app | tr -s ' ' | grep " $1 " | head -n 1; }
leader_node() { member leader | cut -d' ' -f3 | tr -d n; }
all_well() { pgstead cluster list | tr -s ' ' | grep "^app healthy .* 3/3 " >/dev/null; }
leads_not() { [ -n "$(leader_node)" ] && [ "$(leader_node)" != "$1" ] && pgstead psql app -- -At -c "INSERT INTO rows DEFAULT VALUES" -q; }
all_reachable() { [ "$(pgstead node list | grep -c " reachable")" = 3 ]; }
export -f member leader_node all_well leads_not all_reachable

# Each line of the output is an acknowledged row.
write_rows() {
    while [ ! -e /tmp/stop ]; do
        yes 'INSERT INTO rows DEFAULT VALUES RETURNING id, pg_sleep(0.1);' |
            pgstead psql app -- -qAt -F ' ' -v ON_ERROR_STOP=1 -f - 2>>/tmp/client || sleep 0.5
    done >>"$acked"
}
goes_on() {
    local before
    before=$(wc -l <"$acked")
    within 120 bash -c "[ \$(wc -l <$acked) -gt $((before + 10)) ]"
}
nothing_is_lost() {
    # Only rows that were acknowledged before the query must be there. A number that comes twice was lost, and then drawn again.
    grep -oE '^[0-9]+' "$acked" | sort >/tmp/told
    within 120 bash -c "set -o pipefail; pgstead psql app -- -qAt -c 'SELECT id FROM rows' | sort >/tmp/there"
    local lost
    lost=$(comm -23 /tmp/told /tmp/there | wc -l)
    [ "$lost" = 0 ] || fail "$lost of $(wc -l </tmp/told) rows are lost: $(comm -23 /tmp/told /tmp/there | head -n 5 | tr '\n' ' ')"
    say "$1: $(wc -l </tmp/told) rows acknowledged, 0 lost"
}

# The pool of host N is made of the device $1N. $2 is the wait for a silent host in ms. Further arguments go to `cluster create`.
deploy() {
    for n in 1 2 3; do
        pgstead pool create "nvme$n" --device "$1$n" --yes >/dev/null
        cat >"/etc/pgstead/n$n.toml" <<END
name = "n$n"
host = "10.77.0.$n"
zone = "z$n"
data_dir = "/var/lib/pgstead-$n"
run_as = "postgres"
# Three hosts in one machine that is emulated.
[timing]
heartbeat_ms = 1000
raft_heartbeat_ms = 600
raft_election_ms_min = 3000
raft_election_ms_max = 4500
suspicion_ms = $2
lease_ms = $((4 * $2))
[[pool]]
name = "nvme"
driver = "lvm"
volume_group = "nvme$n"
thin_pool = "pool"
volume_size_gib = 1
END
    done
    in_node 1 pgstead init --config /etc/pgstead/n1.toml
    # The profile names the first node, and learns of the others.
    cp /var/lib/pgstead-1/secrets/admin.json "$PGSTEAD_PROFILE"
    chmod 600 "$PGSTEAD_PROFILE"
    start_node 1
    within 60 pgstead status
    for n in 2 3; do
        pgstead token create --output json | grep -oE '"token": *"[^"]*"' | cut -d'"' -f4 >/tmp/token
        within 60 nsenter --net="/run/netns/n$n" bash -c "pgstead node join --config /etc/pgstead/n$n.toml --token - </tmp/token"
        start_node "$n"
    done
    within 120 bash -c all_reachable
    say "three nodes, each with a pool of its own"
    timeout 300 pgstead cluster create app --set max_wal_size=128MB "${@:3}" >/dev/null 2>/tmp/said || fail "the cluster was not created: $(cat /tmp/said)"
    within 60 pgstead psql app -- -q -c "CREATE TABLE rows (id bigserial PRIMARY KEY)"
    write_rows &
    goes_on
}
