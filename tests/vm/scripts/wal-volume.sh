#!/bin/bash
# Inside the machine: two nodes, each with a network namespace, a disk and a pool of its own, and a cluster whose members have their log on
# volumes of their own, with a client that never stops writing. It is forked, its log volumes grow, one of them is filled to the last byte
# and at last the whole machine loses its power. It returns with pools that encrypt, and a rebuild encrypts one member.
# No row that was acknowledged may be missing at any time.
set -euo pipefail
. /payload/common.sh
export PGSTEAD_PROFILE=/tmp/admin.json
export DM_DISABLE_UDEV=1
disks=([1]=/dev/vdc [2]=/dev/vdd)
acked=/tmp/acked
# The writer starts in the background, and its first reader may be quicker.
touch "$acked"

ip link add br0 type bridge
ip addr add 10.77.0.254/24 dev br0
ip link set br0 up
for n in 1 2; do
    ip netns add "n$n"
    ip link add "v$n" type veth peer name eth0 netns "n$n"
    ip link set "v$n" master br0 up
    ip -n "n$n" addr add "10.77.0.$n/24" dev eth0
    ip -n "n$n" link set eth0 up
    ip -n "n$n" link set lo up
    mkdir -p "/sys/fs/cgroup/n$n"
done
in_node() { nsenter --net="/run/netns/n$1" "${@:2}"; }
start_node() {
    in_node "$1" bash -c "echo \$\$ >/sys/fs/cgroup/n$1/cgroup.procs; exec pgstead node run --config /etc/pgstead/n$1.toml" \
        >>"/var/log/pgstead-$1.log" 2>&1 &
}
member() { pgstead member list --cluster app | tr -s ' ' | grep " $1 " | head -n 1; }
leader_node() { member leader | cut -d' ' -f3 | tr -d n; }
all_well() { pgstead cluster list | tr -s ' ' | grep "^app healthy .* 2/2 " >/dev/null; }
leads_not() { [ -n "$(leader_node)" ] && [ "$(leader_node)" != "$1" ] && pgstead psql app -- -At -c "INSERT INTO rows DEFAULT VALUES" -q; }
export -f member leader_node all_well leads_not

# Each line of it is a row that was acknowledged.
write_rows() {
    while [ ! -e /tmp/stop ]; do
        yes 'INSERT INTO rows DEFAULT VALUES RETURNING id, pg_sleep(0.05);' |
            pgstead psql app -- -qAt -F ' ' -v ON_ERROR_STOP=1 -f - 2>>/tmp/client || sleep 0.5
    done >>"$acked"
}
goes_on() { local before; before=$(wc -l <"$acked"); within 120 bash -c "[ \$(wc -l <$acked) -gt $((before + 10)) ]"; }
# Of those that were acknowledged before it is looked, in the cluster that is named.
has_all() {
    within 120 bash -c "pgstead psql $1 -- -qAt -c 'SELECT id FROM rows' | sort -u >/tmp/there"
    local lost
    lost=$(comm -23 /tmp/told /tmp/there | wc -l)
    [ "$lost" = 0 ] || fail "$lost of $(wc -l </tmp/told) rows are lost in $1: $(comm -23 /tmp/told /tmp/there | head -n 5 | tr '\n' ' ')"
    say "$2: $(wc -l </tmp/told) rows acknowledged, 0 lost"
}
told_until_now() { grep -oE '^[0-9]+' "$acked" | sort -u >/tmp/told; }

for n in 1 2; do
    pgstead pool create "nvme$n" --device "${disks[$n]}" --yes >/dev/null
    cat >"/etc/pgstead/n$n.toml" <<END
name = "n$n"
host = "10.77.0.$n"
zone = "z$n"
data_dir = "/var/lib/pgstead-$n"
run_as = "postgres"
[timing]
heartbeat_ms = 500
suspicion_ms = 5000
lease_ms = 20000
[[pool]]
name = "nvme"
driver = "lvm"
volume_group = "nvme$n"
thin_pool = "pool"
volume_size_gib = 1
END
done
in_node 1 pgstead init --config /etc/pgstead/n1.toml
cp /var/lib/pgstead-1/secrets/admin.json "$PGSTEAD_PROFILE"
chmod 600 "$PGSTEAD_PROFILE"
start_node 1
within 60 pgstead status
pgstead token create --output json | grep -oE '"token": *"[^"]*"' | cut -d'"' -f4 >/tmp/token
within 60 nsenter --net=/run/netns/n2 bash -c "pgstead node join --config /etc/pgstead/n2.toml --token - </tmp/token"
start_node 2
within 120 bash -c '[ "$(pgstead node list | grep -c " reachable")" = 2 ]'

! pgstead cluster create app --members 2 --wal-volume-size 1GB >/tmp/said 2>&1 || fail "a log volume without room for the log"
grep -q "expected at least" /tmp/said || fail "$(cat /tmp/said)"
# Of two, the one that is left goes on alone.
timeout 300 pgstead cluster create app --members 2 --durability available --wal-volume-size 600MB --set max_wal_size=128MB >/dev/null ||
    fail "the cluster does not come to be"
within 60 pgstead psql app -- -q -c "CREATE TABLE rows (id bigserial PRIMARY KEY)"
write_rows &
goes_on
for n in 1 2; do
    data=$(ls -d /var/lib/pgstead-$n/volumes/nvme/*/data/pgdata)
    [ "$(stat -L -c %d "$data/pg_wal")" != "$(stat -c %d "$data")" ] || fail "the log of n$n is with the data"
    [ "$(readlink "$data/pg_wal" | cut -c 1-14)" = ../../wal/log/ ] || fail "$(readlink "$data/pg_wal")"
    ls "$data/pg_wal/" | grep '^0000' >/dev/null || fail "there is no log in n$n"
done
lvs --noheadings -o lv_name,lv_size,data_percent nvme1
say "both members have their log on a volume of its own"

full=$(leader_node)
told_until_now
timeout 300 pgstead cluster fork app twin >/dev/null || fail "there is no fork"
has_all twin "forked under writes"
pgstead snapshot create app >/dev/null || fail "there is no snapshot"
[ "$(lvs --noheadings -o lv_name "nvme$full" | grep -cE 'vol-|wal-')" = 5 ] || fail "$(lvs "nvme$full")"
timeout 120 pgstead cluster update app --wal-volume-size 800MB >/dev/null || fail "the log volumes do not grow"
# The fork's is as it was.
[ "$(df --output=size -BM /var/lib/pgstead-*/volumes/nvme/*/wal/log | grep -cE ' 7[0-9]{2}M')" = 2 ] || fail "$(df -BM)"
[ "$(lvs --noheadings --units m -o lv_size,lv_name nvme1 nvme2 | grep -c '800.00m wal-')" = 2 ] || fail "$(lvs)"

# A cluster of one: its Postgres ends, and goes on when there is room.
twin=$(lvs --noheadings -o lv_name --sort -lv_time "nvme$full" | grep -o 'vol-.*' | head -n 1 | tr -d ' ' | cut -c 5-)
fill() { fallocate -l "$(df --output=avail -B1 "$1" | tail -n 1)" "$1/../hog" || true; }
has_ended() {
    timeout 60 pgstead psql twin -- -q -c "CREATE TABLE IF NOT EXISTS more (n int); INSERT INTO more SELECT generate_series(1, 200000)" || true
    grep -q "No space left on device" "/var/lib/pgstead-$full"/run/*/postgres.log
}
export -f has_ended
export full
log=/var/lib/pgstead-$full/volumes/nvme/$twin/wal/log
[ -d "$log" ] || fail "the fork has no log volume at $log"
pgstead psql twin -- -qAt -c "SELECT id FROM rows" | sort -u >/tmp/told
fill "$log"
within 240 bash -c has_ended
say "the log volume of a cluster of one is full: $(df -h --output=avail "$log" | tail -n 1) left"
rm "$log/../hog"
within 240 pgstead psql twin -- -q -c "INSERT INTO rows DEFAULT VALUES"
has_all twin "it has room again"
timeout 120 pgstead cluster delete twin --now --yes >/dev/null || fail "the fork is not deleted"

# Of two: the other one leads. The data's file system has room all the time.
full=$(leader_node)
volume=$(lvs --noheadings -o lv_name "nvme$full" | grep -o 'vol-.*' | tr -d ' ' | cut -c 5-)
log=/var/lib/pgstead-$full/volumes/nvme/$volume/wal/log
told_until_now
fill "$log"
say "the log volume of n$full, which leads, is full; its data has $(df -h --output=avail "$log/../../data" | tail -n 1) left"
within 240 bash -c "leads_not $full"
goes_on
rm "$log/../hog"
within 240 bash -c all_well
told_until_now
has_all app "the leader's log volume was full"

for n in 1 2; do echo 1 >"/sys/fs/cgroup/n$n/cgroup.kill"; done
for n in 1 2; do
    kill_group "/sys/fs/cgroup/n$n"
    for place in /var/lib/pgstead-"$n"/volumes/nvme/*/; do umount -R "$place"; done
    vgchange -q -an "nvme$n"
    echo 'encrypt = true' >>"/etc/pgstead/n$n.toml"
done
for n in 1 2; do start_node "$n"; done
within 240 bash -c all_well
goes_on
told_until_now
has_all app "the machine began anew"

# How many of a node's two file systems, for the data and for the log, are encrypted.
encrypted() { findmnt -rn -o SOURCE,TARGET | grep -c "^/dev/mapper/pgstead-.* /var/lib/pgstead-$1/volumes/" || true; }
plain=$(leader_node)
rebuilt=$((3 - plain))
name=$(member "n$rebuilt" | cut -d' ' -f2)
[ "$(encrypted 1) $(encrypted 2)" = "0 0" ] || fail "a volume was encrypted without a rebuild: $(findmnt)"
timeout 420 pgstead member rebuild "$name" --yes || fail "$name is not rebuilt"
[ "$(encrypted "$rebuilt") $(encrypted "$plain")" = "2 0" ] || fail "expected the data and the log of $name alone to be encrypted: $(findmnt)"
within 240 bash -c all_well
within 300 pgstead cluster switchover app --to "$name"
within 120 bash -c "leads_not $plain"
goes_on
told_until_now
has_all app "the rebuilt member leads from encrypted volumes"
touch /tmp/stop
timeout 120 pgstead cluster delete app --now --yes >/dev/null || fail "the cluster is not deleted"
for n in 1 2; do within 60 bash -c "[ -z \"\$(lvs --noheadings -o lv_name nvme$n | grep -vE 'pool|ballast')\" ]"; done
[ -z "$(dmsetup ls --target crypt | grep pgstead-)" ] || fail "a mapping is open"
say "nothing is left of a deleted cluster"
for n in 1 2; do kill_group "/sys/fs/cgroup/n$n"; done
