#!/usr/bin/env bash
# Runs the Ansible role on the hosts of scripts/systemd-hosts.bash: an installation, a repetition, a refused upgrade and an upgrade.
set -euo pipefail
binary=$("$(dirname "$0")/binary.sh")
cd "$(dirname "$0")/.."
source scripts/checks.bash
[ -n "${PGSTEAD_IN_NAMESPACE-}" ] || PGSTEAD_BIN=$binary PGSTEAD_IN_NAMESPACE=1 exec unshare --net --mount scripts/try-ansible.sh
out=target/try-ansible
source scripts/systemd-hosts.bash
# Compressing the packages would take more time than all the rest.
export DPKG_DEB_COMPRESSOR_TYPE=none

# play NAME OPTION...: the log is verbose, so that a secret would show in it.
play() {
    LC_ALL=C.UTF-8 ANSIBLE_HOME=$work/ansible ANSIBLE_PIPELINING=1 ANSIBLE_SSH_EXECUTABLE=$work/ssh ANSIBLE_SSH_TRANSFER_METHOD=piped \
        target/ansible/bin/ansible-playbook -vvv --diff --inventory "$work/inventory" "${@:2}" packaging/ansible/site.yml \
        >"$out/$1.log" 2>&1 </dev/null
}
daemons() { for host in "${hosts[@]}"; do on "$host" systemctl show --value --property MainPID pgstead; done; }
postmasters() { for host in "${hosts[@]}"; do on "$host" pgrep --oldest --exact postgres; done; }

step "build two packages with the same version, and boot three hosts"
mv "$(COMPRESSION_LEVEL=1 scripts/package.sh | sed -n 1p)" "$work/first.deb"
dpkg-deb --raw-extract "$work/first.deb" "$work/second"
touch "$work/second/usr/share/doc/pgstead/second"
dpkg-deb --build "$work/second" "$work/second.deb" >/dev/null
printf '[clusters.app]\nmembers = 3\n' >"$work/spec.toml"
cat >"$work/inventory" <<END
[pgstead:vars]
ansible_user=root
ansible_become=false
ansible_python_interpreter=/usr/bin/python3
pgstead_first_host=db1
pgstead_package=$work/first.deb
pgstead_spec=$work/spec.toml
[pgstead]
END
for host in "${hosts[@]}"; do
    make_host "$host"
    allow_packages "$host"
    boot "$host"
    echo "$host ansible_host=$(init_of "$host") pgstead_host=$(address "$host") pgstead_zone=$host" >>"$work/inventory"
done
# In place of ssh. Its last two arguments are the host, here the pid of its systemd, and the command.
install /dev/stdin "$work/ssh" <<'END'
#!/bin/bash
exec nsenter --target "${*: -2:1}" --all --root --wd env -i PATH=/usr/bin:/usr/sbin LC_ALL=C.UTF-8 sh -c "${*: -1}"
END

step "install"
play install || fail "the installation has failed"
wait_for 120 "a healthy cluster" healthy
sql 'CREATE TABLE kept AS SELECT generate_series(1, 1000) AS id'

step "run again"
play again || fail "the second run has failed"
same "the hosts without a change" 3 "$(grep -cE '^db[123] +: ok=[0-9]+ +changed=0 ' "$out/again.log")"

step "an upgrade does not begin while a node is unreachable"
stopped=$(if [ "$(leader)" = db3 ]; then echo db2; else echo db3; fi)
on "$stopped" systemctl stop pgstead
wait_for 60 "an unreachable node" voting 2
before=$(daemons)
! play refused -e "pgstead_package=$work/second.deb" -e pgstead_wait_seconds=2 || fail "the upgrade has not waited"
grep -q '^FAILED - RETRYING.*every node is reachable' "$out/refused.log" || fail "the upgrade has failed for another reason"
same "the daemons" "$before" "$(daemons)"
on "$stopped" systemctl start pgstead
wait_for 120 "a healthy cluster" healthy

step "upgrade"
before=$(daemons)
kept="$(cluster .epoch) $(postmasters)"
play upgrade -e "pgstead_package=$work/second.deb" || fail "the upgrade has failed"
same "the daemons that were not restarted" "" "$(paste <(echo "$before") <(daemons) | awk '$1 == $2')"
for host in "${hosts[@]}"; do on "$host" test -e /usr/share/doc/pgstead/second; done
same "the epoch and the postmasters" "$kept" "$(cluster .epoch) $(postmasters)"
same "rows" 1000 "$(sql 'SELECT count(*) FROM kept')"

same "the logs with a secret" "" "$(jq -r '.token, "pgstead1_", "PRIVATE KEY"' "$PGSTEAD_PROFILE" | grep -rlF --file=- "$out")"
step "passed"
