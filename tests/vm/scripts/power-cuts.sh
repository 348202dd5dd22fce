#!/bin/bash
# Inside the machine: the power of one, two or all three hosts fails under load. A host then loses its page cache, and also the writes
# that its disk has completed but not flushed. Its thin pool and its data_dir are both on that disk.
# No acknowledged row may be lost, no page may be damaged, and pgstead must not mistake a power cut for damage.
set -euo pipefail
# shellcheck source=tests/vm/scripts/common.sh
. /payload/common.sh
# shellcheck source=tests/vm/scripts/three-hosts.sh
. /payload/three-hosts.sh

# A loop device acts as the disk's volatile cache: its writes stay in the memory of the device below until a flush.
# Host N has its pool on loopN, its data_dir on loop1N, and on loop2N one block that shows whether a cut has dropped that cache.
sed -i 's#"r|^/dev/vd|"#"a|^/dev/loop[123]$|", "r|.*|"#' /etc/lvm/lvmlocal.conf
attach_disk() {
    losetup --sizelimit 1M "/dev/loop2$1" "/dev/mapper/flaky$1"
    losetup --offset 1M --sizelimit 255M "/dev/loop1$1" "/dev/mapper/flaky$1"
    losetup --offset 256M "/dev/loop$1" "/dev/mapper/flaky$1"
}
write_block() { echo "$2" | dd of="/dev/loop2$1" bs=4096 oflag=direct conv="sync$3" status=none; }
read_block() { dd if="/dev/loop2$1" bs=4096 count=1 iflag=direct status=none | tr -d '\0'; }

cut_power() {
    local n
    for n in "$@"; do write_block "$n" flushed ,fsync; done
    # A flush that is under way never ends, so no peer hears of it. Peers get no reset from the killed processes either.
    for n in "$@"; do halt_disk "$n"; done
    for n in "$@"; do ip link set "v$n" down; done
    for n in "$@"; do echo 1 >"/sys/fs/cgroup/n$n/cgroup.kill"; done
    for n in "$@"; do
        write_block "$n" completed ""
        forget_writes "$n"
    done
    for n in "$@"; do
        kill_node "$n"
        forget_mounts "$n" >/dev/null
        umount "/var/lib/pgstead-$n"
        losetup --detach "/dev/loop$n" "/dev/loop1$n" "/dev/loop2$n"
        within 20 bash -c "[ -z \"\$(losetup --associated /dev/mapper/flaky$n)\" ]"
        blockdev --flushbufs "/dev/mapper/flaky$n"
        keep_writes "$n"
    done
}
boot() {
    local n
    for n in "$@"; do
        attach_disk "$n"
        [ "$(read_block "$n")" = flushed ] || fail "the disk of n$n holds \"$(read_block "$n")\"; expected only its flushed write"
        mount "/dev/loop1$n" "/var/lib/pgstead-$n"
        ip link set "v$n" up
        start_node "$n"
    done
}

# Open transactions keep unflushed pages, new files and new blocks of the thin pool in every cut.
write_bulk() {
    local fill="TRUNCATE bulk; INSERT INTO bulk SELECT n, repeat(md5(n::text), 20) FROM generate_series(1, 500) AS n"
    while [ ! -e /tmp/stop ]; do
        yes "BEGIN; $fill; SELECT pg_sleep(2); COMMIT;" | pgstead psql app -- -qAt -v ON_ERROR_STOP=1 -f - >/dev/null 2>&1 || sleep 1
    done
}
standby_node() { member standby | cut -d' ' -f3 | tr -d n; }
recovers() {
    within 240 bash -c all_well
    goes_on
    nothing_is_lost "$1"
    ! grep -E 'finding=(wal_damaged|commits_lost|data_corruption|data_lost|foreign_data)' /var/log/pgstead-?.log ||
        fail "a power cut was taken for damage"
}

for n in 1 2 3; do
    attach_disk "$n"
    mkfs.ext4 -q "/dev/loop1$n"
    mkdir "/var/lib/pgstead-$n"
    mount "/dev/loop1$n" "/var/lib/pgstead-$n"
    rmdir "/var/lib/pgstead-$n/lost+found"
done
# A client notices a host without power only by these timeouts.
echo 4 >/proc/sys/net/ipv4/tcp_retries2
echo 5 | tee /proc/sys/net/ipv4/tcp_keepalive_{time,intvl} >/dev/null
echo 2 >/proc/sys/net/ipv4/tcp_keepalive_probes
# With few buffers, pages reach the disk between checkpoints.
deploy /dev/loop 10000 --set shared_buffers=4MB
within 60 pgstead psql app -- -q -c "CREATE TABLE bulk (n int PRIMARY KEY, filler text)"
write_bulk &
goes_on

leader=$(leader_node)
cut_power "$leader"
within 120 bash -c "leads_not $leader"
boot "$leader"
recovers "the leader's host"

standby=$(standby_node)
cut_power "$standby"
goes_on
boot "$standby"
recovers "a standby's host"

# The last commits exist only on the two disks that lose power, and the leader's returns last.
leader=$(leader_node) standby=$(standby_node)
behind=$((6 - leader - standby))
cut_power "$behind"
goes_on
cut_power "$leader" "$standby"
boot "$behind" "$standby"
within 180 bash -c "leads_not $leader"
nothing_is_lost "the only two hosts with the last commits, before the leader's returned"
boot "$leader"
recovers "the same, after its return"

cut_power 1 2 3
boot 1 2 3
recovers "all hosts"

cut_power 1 2 3
starts() { cat /var/log/pgstead-?.log | grep -c action=start_standby; }
export -f starts
started=$(starts)
boot 1 2 3
within 120 bash -c "[ \$(starts) -gt $started ]"
cut_power 1 2 3
boot 1 2 3
recovers "all hosts, and again during their recovery"

# Postgres judges each member's own pages, and compares the indexes with their tables.
touch /tmp/stop
as_superuser() { setpriv --reuid=postgres --regid=postgres --clear-groups "${@:2}" -h "$(dirname "$1")" -p "${1##*.}" -d app; }
socket_of() { echo "/var/lib/pgstead-$1"/run/*/.s.PGSQL.*[0-9]; }
as_superuser "$(socket_of "$(leader_node)")" psql -q -o /dev/null -c 'CREATE EXTENSION amcheck' \
    -c "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'"
export -f as_superuser
for n in 1 2 3; do
    within 120 bash -c "as_superuser $(socket_of "$n") pg_amcheck --heapallindexed --table rows --table bulk"
done
say "pg_amcheck finds no damage on any member"
for n in 1 2 3; do kill_node "$n"; done
