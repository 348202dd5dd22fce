#!/bin/bash
# Inside the machine: three nodes, each with a network namespace, a disk and a pool of its own, and a cluster of three on them with a
# client that never stops writing. Nodes die, a fork is made, volumes grow, a pool is filled to the brim, a disk forgets what was
# written to it, and at last the power of all hosts fails at once. No row that was acknowledged may be missing at any time.
set -euo pipefail
. /payload/common.sh
. /payload/three-hosts.sh

# Beside the fork, six servers share the emulated processors, and a start takes over ten seconds.
deploy /dev/mapper/flaky 8000

first=$(leader_node)
# What it writes last no standby has: it is rewound when it comes back, and what is rewound is kept.
others=$(echo 1 2 3 | tr ' ' '\n' | grep -v "$first")
for n in $others; do ip link set "v$n" down; done
! timeout 8 pgstead psql app -- -q -c "INSERT INTO rows DEFAULT VALUES" 2>/dev/null || fail "a row was acknowledged by one alone"
kill_node "$first"
# The kernel would still send what was waiting.
ip link set "v$first" down
for n in $others; do ip link set "v$n" up; done
forget_mounts "$first"
within 120 bash -c "leads_not $first"
goes_on
ip link set "v$first" up
start_node "$first"
within 180 bash -c all_well
within 20 bash -c "pgstead snapshot list --cluster app | grep -q ' rewind '"
nothing_is_lost "the leader's host died and came back, and what it had alone is in a snapshot"

timeout 300 pgstead cluster fork app twin --members 3 >/dev/null 2>/tmp/said || fail "there is no fork: $(cat /tmp/said)"
has=$(pgstead psql twin -- -qAt -c "SELECT count(*) FROM rows")
[ "$has" -gt 10 ] || fail "the fork has $has rows"
within 120 bash -c "pgstead cluster list | tr -s ' ' | grep -q '^twin healthy .* 3/3 '"
began=$(cat /var/log/pgstead-?.log | grep -c "begins with a snapshot of its source's standby" || true)
[ "$began" = 2 ] || fail "$began of the fork's 2 standbys began with a snapshot on their node"
timeout 120 pgstead cluster delete twin --now --yes >/dev/null || fail "the fork is not deleted"
timeout 120 pgstead cluster update app --volume-size 1400MB >/dev/null || fail "the volumes do not grow"
goes_on
nothing_is_lost "forked, and grown under load"

# A standby that gets no WAL has nothing to write, so its Postgres survives an error of its file system.
sick=$(echo 1 2 3 | tr ' ' '\n' | grep -v "$(leader_node)" | tail -n 1)
ip link set "v$sick" down
goes_on
echo test >"/sys/fs/ext4/dm-$(stat -c %Ld "/var/lib/pgstead-$sick"/volumes/nvme/*/data/pgdata)/trigger_fs_error"
within 120 grep -q "checking and remounting it" "/var/log/pgstead-$sick.log"
grep "stopping Postgres, whose file system" "/var/log/pgstead-$sick.log" || say "the standby's Postgres has ended by itself"
ip link set "v$sick" up
within 240 bash -c all_well
nothing_is_lost "a standby's file system had become read-only"

# As much as another cluster's volume could take, on the leader's pool.
full=$(leader_node)
lvcreate -q -y --type thin -V 3000M -n hog "nvme$full/pool" >/dev/null
room() { lvs --noheadings -o data_percent "nvme$full/pool" | tr -d ' ' | cut -d. -f1; }
dd if=/dev/urandom of=/tmp/block bs=1M count=16 2>/dev/null
at=0
while [ "$(room)" -lt 96 ]; do
    dd if=/tmp/block of="/dev/nvme$full/hog" bs=1M seek=$at oflag=direct conv=notrunc 2>/dev/null || break
    at=$((at + 16))
done
say "the pool of n$full, which leads, is $(room) % full"
within 120 bash -c "leads_not $full"
goes_on
dd if=/dev/zero of="/dev/nvme$full/hog" bs=1M seek=$at oflag=direct 2>/dev/null || true
goes_on
say "it is $(room) % full"
lvremove -q -y "nvme$full/hog" >/dev/null
within 240 bash -c all_well
nothing_is_lost "a pool was full to the brim"

# Its acknowledgements are lies from here on, and so are its own syncs. It may lead again once its pool has had room for a while.
n3_leads() { [ "$(leader_node)" = 3 ] || timeout 60 pgstead cluster switchover app --to "$(member n3 | cut -d' ' -f2)" --overrule; }
export -f n3_leads
within 180 bash -c n3_leads
goes_on
halt_disk 3
forget_writes 3
goes_on
kill_node 3
forget_mounts 3 || true
keep_writes 3
within 120 bash -c "leads_not 3"
start_node 3
within 240 bash -c all_well
goes_on
nothing_is_lost "the leader's disk had forgotten its last writes"

# The power of all of them fails: what is not on the disks by now will never be, and nobody is told of anything any more.
for n in 1 2 3; do halt_disk "$n"; done
for n in 1 2 3; do echo 1 >"/sys/fs/cgroup/n$n/cgroup.kill"; done
for n in 1 2 3; do forget_writes "$n"; done
for n in 1 2 3; do
    kill_node "$n"
    forget_mounts "$n"
    keep_writes "$n"
done
for n in 1 2 3; do start_node "$n"; done
within 240 bash -c all_well
goes_on
nothing_is_lost "the power of all three hosts failed"
touch /tmp/stop
for n in 1 2 3; do kill_node "$n"; done
