#!/bin/bash
# Inside the machine: three nodes on the kernel's WireGuard. WAL streams survive the mesh's start and end, and a session survives a broken line.
set -euo pipefail
# shellcheck source=/dev/null
. /payload/common.sh
export PGSTEAD_PROFILE=/tmp/admin.json

in_node() { nsenter --net="/run/netns/n$1" "${@:2}"; }
start_node() { in_node "$1" pgstead node run --config "/etc/pgstead/n$1.toml" >>"/var/log/pgstead-$1.log" 2>&1 & }

# `wg` reads its key there. On a real host, systemd or udev makes this link.
ln -sfn /proc/self/fd/0 /dev/stdin
ip link add br0 type bridge
ip addr add 10.1.0.254/24 dev br0
ip link set br0 up
for n in 1 2 3; do
    ip netns add "n$n"
    ip link add "v$n" type veth peer name eth0 netns "n$n"
    ip link set "v$n" master br0 up
    ip -n "n$n" addr add "10.1.0.$n/24" dev eth0
    ip -n "n$n" link set eth0 up
    ip -n "n$n" link set lo up
    # The root disk has no room for a member.
    mkdir -p "/var/lib/pgstead-$n"
    mount -t tmpfs -o size=4g,mode=0755 "n$n" "/var/lib/pgstead-$n"
    cat >"/etc/pgstead/n$n.toml" <<END
name = "n$n"
host = "10.1.0.$n"
zone = "z$n"
data_dir = "/var/lib/pgstead-$n"
run_as = "postgres"
# Three hosts in one machine that is emulated.
[timing]
heartbeat_ms = 1000
raft_heartbeat_ms = 600
raft_election_ms_min = 3000
raft_election_ms_max = 4500
suspicion_ms = 5000
lease_ms = 20000
[mesh]
endpoint = "10.1.0.$n:7481"
END
done
in_node 1 pgstead init --config /etc/pgstead/n1.toml
install -m 600 /var/lib/pgstead-1/secrets/admin.json "$PGSTEAD_PROFILE"
start_node 1
within 60 pgstead status
for n in 2 3; do
    pgstead token create >/tmp/token
    within 60 nsenter --net="/run/netns/n$n" bash -c "pgstead node join --config /etc/pgstead/n$n.toml --token - </tmp/token"
    start_node "$n"
done
within 120 bash -c "[ \$(pgstead mesh show --output json | grep -c '\"trouble\": *null') = 3 ]"

# The filter of a container sees each packet twice: as Postgres sends it, and as WireGuard has wrapped it.
within 180 pgstead cluster create app --members 3 --runtime container
healthy() { within 120 bash -c "pgstead cluster list | tr -s ' ' | grep '^app healthy .* 3/3 '"; }
# A WAL stream that breaks comes back with another pid.
senders() { pgstead psql app -- -qAt -c "SELECT string_agg(pid::text, ' ' ORDER BY pid) FROM pg_stat_replication"; }
streams_go_on() {
    within 60 pgstead psql app -- -qc "CREATE TABLE $1 AS SELECT generate_series(1, 20000)"
    healthy
    [ "$(senders)" = "$before" ] || fail "$1: the WAL senders were $before, and are $(senders)"
    say "$1: both WAL streams go on"
}
healthy
before=$(senders)

pgstead mesh enable --timeout 2m || fail "the mesh did not come up"
[ -n "$(in_node 1 ip link show type wireguard)" ] || fail "the device is not the kernel's"
streams_go_on enabled

uid=$(in_node 1 nft list ruleset | sed -n 's/.*chain user_\([0-9]*\).*/\1/p')
send_udp() { in_node 1 setpriv --reuid "$1" bash -c 'echo >/dev/udp/10.1.0.254/7481' || true; }
[ -z "$(send_udp 65534 2>&1)" ] || fail "another user cannot send UDP"
send_udp "$uid" 2>&1 | grep 'write error: Operation not permitted' >/dev/null || fail "the cluster's user can send UDP to any address"
say "the filter still refuses the cluster's own UDP"

leader_node() { pgstead member list --cluster app | tr -s ' ' | grep ' leader ' | cut -d' ' -f3 | tr -d n; }
leader=$(leader_node)
far=$((leader % 3 + 1))
pgstead cluster connection app --ca >/tmp/ca.pem
direct=$(pgstead cluster connection app | sed -n 's/^direct *//p' | sed 's|=ca.pem|=/tmp/ca.pem|')
mkfifo /tmp/statements
in_node "$far" psql "$direct" -qAt </tmp/statements >/tmp/answers 2>&1 &
exec 3>/tmp/statements
answers() { echo "SELECT '$1';" >&3 && within 60 grep -qx "$1" /tmp/answers; }
answers direct
in_node "$leader" nft -f - <<END
table ip cut {
    chain arriving { type filter hook prerouting priority 0; iifname "eth0" ip saddr 10.1.0.$far drop; }
    chain leaving { type filter hook postrouting priority 0; oifname "eth0" ip daddr 10.1.0.$far drop; }
}
END
within 60 bash -c "pgstead mesh show | grep 'through n$((far % 3 + 1)) *healthy'"
answers relayed
# The WAL receiver's timeout may pass before TCP sends again, so this stream may be a new one.
healthy
before=$(senders)
[ "$(wc -w <<<"$before")" = 2 ] || fail "the WAL senders are $before"
streams_go_on relayed
[ "$(leader_node)" = "$leader" ] || fail "the broken line has changed the leader"
say "relayed: the session and the leader go on"
in_node "$leader" nft delete table ip cut

within 60 pgstead mesh disable
within 60 bash -c "! nsenter --net=/run/netns/n1 ip link | grep pgstead"
streams_go_on disabled
answers outside

admits() { within 7 bash -c "[ \"\$(nsenter --net=/run/netns/n1 nft list ruleset | sed -n 's/.*udp sport \([0-9]*\).*/\1/p')\" = '$1' ]"; }
# A user could bind the port of a device that is gone, or down, or from another namespace.
admits ''
ip link add moved type wireguard
wg set moved listen-port 51821
ip link set moved netns n1
ip -n n1 link set moved up
ip -n n1 link add own type wireguard
in_node 1 wg set own listen-port 51820
# The filter is also renewed every 10 s. That alone would be too late for the second change.
for _ in 1 2; do
    ip -n n1 link set own up
    admits 51820
    ip -n n1 link set own down
    admits ''
done
say "the filter admits an operator's WireGuard device, and only while it holds its port"

ip -n n1 link set own up
admits 51820
mv /usr/bin/wg /usr/bin/wg.absent
kill -KILL "$(pgrep -f 'node run --config /etc/pgstead/n1.toml')"
in_node 1 nft flush ruleset
# Unlike `start_node`, this shows the node's own devices in /sys, as a real host does.
ip netns exec n1 pgstead node run --config /etc/pgstead/n1.toml >>/var/log/pgstead-1.log 2>&1 &
within 60 bash -c "nsenter --net=/run/netns/n1 nft list ruleset | grep 'udp sport 51820'"
grep -q 'cannot list the ports of its WireGuard devices' /var/log/pgstead-1.log || fail "the daemon does not report the missing wg"
say "a daemon that starts without wg reports that, and still admits the device"
