#!/usr/bin/env bash
# Follows docs/start/install.md with the package on three clean Debian 12 hosts, then drills, upgrades, reboots and removes it.
# The hosts are containers with systemd and no checkout. A fourth one is the operator's machine. The RPM and the archive are tried first.
set -euo pipefail
built=$("$(dirname "$0")/package.sh")
cd "$(dirname "$0")/.."
{ read -r package && read -r rpm && read -r archive; } <<<"$built"
scripts/try-rpm.sh "$rpm" "$archive"
source scripts/checks.bash
name=pgstead-try-package
hosts=(db1 db2 db3)
out=target/try-package

on() { docker exec "$name-$1" "${@:2}"; }
into() { docker exec --interactive "$name-$1" "${@:2}"; }
apt_on() { on "$1" apt-get -y "${@:2}" >>"$out/apt.log" 2>&1; }
sql() { on operator pgstead psql app -- -qAtc "$1"; }
cluster() { on operator pgstead cluster show app --output json | jq -r "$1"; }
healthy() { same "the cluster" healthy "$(cluster .health)"; }
daemon() { on "$1" systemctl show --value --property MainPID pgstead; }
postmaster() { on "$1" pgrep --oldest --exact postgres; }

remove_hosts() {
    for host in "${hosts[@]}" operator; do
        on "$host" journalctl --no-pager >"$out/$host.log" 2>&1 || true
        docker rm --force "$name-$host" >/dev/null 2>&1 || true
    done
    docker network rm "$name" >/dev/null 2>&1 || true
}

boot() {
    # systemd must write to the container's own control groups, which Docker mounts read-only.
    # shellcheck disable=SC2016 # For the container's shell.
    docker run --detach --name "$name-$1" --hostname "$1" --network "$name" --cgroupns private --tmpfs /run --stop-signal RTMIN+3 \
        --cap-add SYS_ADMIN --cap-add NET_ADMIN --security-opt apparmor=unconfined "$image" sh -ec \
        'for groups in $(findmnt -nlo TARGET -t cgroup,cgroup2); do mount -o remount,bind,rw "$groups"; done; exec /sbin/init' >/dev/null
    wait_for 60 "systemd on $1" on "$1" systemctl is-active ssh
}

rm -rf "$out"
mkdir -p "$out"
image=$(scripts/host-image.sh)
remove_hosts
trap '[ $? -eq 0 ] || echo "the logs are in $out" >&2; remove_hosts' EXIT
docker network create --internal "$name" >/dev/null

step "install $package ($(du -h "$package" | cut -f 1))"
for host in "${hosts[@]}" operator; do
    boot "$host"
    docker cp "$package" "$name-$host:/srv/pgstead.deb"
    apt_on "$host" install /srv/pgstead.deb
    on "$host" systemctl --quiet disable --now postgresql 2>>"$out/apt.log"
    same "the daemon's pid on a new host" 0 "$(daemon "$host")"
done
on db1 man --where pgstead
on db1 ls /etc/pgstead/node.toml.example /usr/share/doc/pgstead/{scripts/restore-backup.py,ci/gitlab.yml,LICENSE-MIT}
on db1 bash -c 'source /usr/share/bash-completion/completions/pgstead && complete -p pgstead'

step "the demo, as a user without privileges"
on operator runuser -u nobody -- pgstead demo

step "create the deployment and a cluster"
profile=/var/lib/pgstead/secrets/admin.json
for host in "${hosts[@]}"; do
    into "$host" cp --no-preserve=mode /dev/stdin /etc/pgstead/node.toml <<END
name = "$host"
host = "$(on "$host" hostname --ip-address)"
region = "eu"
zone = "zone-$host"
data_dir = "/var/lib/pgstead"
run_as = "postgres"
END
    if [ "$host" = db1 ]; then
        on db1 pgstead init >/dev/null
    else
        on db1 pgstead --profile "$profile" token create --output json | jq -r .token | into "$host" pgstead node join --token - >/dev/null
    fi
    on "$host" systemctl --quiet enable --now pgstead
done
on db1 cat "$profile" | into operator sh -c 'install -D -m 600 /dev/stdin ~/.config/pgstead/profile.json'
on operator pgstead cluster create app >/dev/null
wait_for 120 "a healthy cluster" healthy
sql 'CREATE TABLE kept AS SELECT generate_series(1, 10000) AS id'

step "drills over ssh"
on operator sh -c 'mkdir -p ~/.ssh && ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519'
for host in "${hosts[@]}"; do
    apt_on "$host" install iproute2 nftables
    on operator sh -c 'cat ~/.ssh/id_ed25519.pub' | into "$host" sh -c 'install -D -m 600 /dev/stdin ~/.ssh/authorized_keys'
    echo "$(on "$host" hostname --ip-address) $(on "$host" cat /etc/ssh/ssh_host_ed25519_key.pub)" |
        into operator sh -c 'cat >>~/.ssh/known_hosts'
done
on operator pgstead drill run host-lost host-cut-off "${patient[@]}" --cluster app --confirm app --via 'ssh root@{host} pgstead'
wait_for 120 "a healthy cluster" healthy

step "install the package again, as an upgrade does"
epoch=$(cluster .epoch)
for host in "${hosts[@]}"; do
    old_daemon=$(daemon "$host")
    old_postmaster=$(postmaster "$host")
    apt_on "$host" install --reinstall /srv/pgstead.deb
    on "$host" systemctl --quiet is-active pgstead
    [ "$(daemon "$host")" != "$old_daemon" ] || fail "the old daemon still runs on $host"
    wait_for 60 "a healthy cluster" healthy
    same "the postmaster on $host" "$old_postmaster" "$(postmaster "$host")"
done
same "the epoch" "$epoch" "$(cluster .epoch)"

step "switch the leader's host off, and on again"
host=$(cluster '.members[] | select(.role == "leader") | .node.name')
docker kill "$name-$host" >/dev/null
wait_for 60 "a new leader" sql 'UPDATE kept SET id = 0 WHERE id = 1'
docker start "$name-$host" >/dev/null
wait_for 120 "a healthy cluster" healthy

step "purge the package on $host, and install it again"
apt_on "$host" purge pgstead
same "the daemon's pid after the purge" 0 "$(daemon "$host")"
on "$host" test ! -e /usr/bin/pgstead
on "$host" test -s /etc/pgstead/node.toml
[ -n "$(on "$host" find /var/lib/pgstead -name pg_control)" ] || fail "the purge deleted the data"
apt_on "$host" install /srv/pgstead.deb
on "$host" systemctl --quiet enable --now pgstead
wait_for 120 "a healthy cluster" healthy
same "rows" 10000 "$(sql 'SELECT count(*) FROM kept')"
step "passed"
