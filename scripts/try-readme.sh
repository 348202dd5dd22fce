#!/usr/bin/env bash
# Runs the commands of the README's section "Install", as they are printed, on one host of scripts/systemd-hosts.bash.
# The host has no compiler, so this machine does the work of `make package`. PGSTEAD_DEB names a package that is already built.
set -euo pipefail
binary=$("$(dirname "$0")/binary.sh")
[ -z "${PGSTEAD_DEB-}" ] || PGSTEAD_DEB=$(realpath --canonicalize-existing "$PGSTEAD_DEB")
cd "$(dirname "$0")/.."
source scripts/checks.bash
[ -n "${PGSTEAD_IN_NAMESPACE-}" ] || PGSTEAD_BIN=$binary PGSTEAD_IN_NAMESPACE=1 exec unshare --net --mount scripts/try-readme.sh
out=target/try-readme
source scripts/systemd-hosts.bash
hosts=(db1)

# The user: reads the terminal, and types the answer to each prompt.
answer() {
    local line='' key='' character
    while IFS= read -rN 1 character; do
        line+=$character
        case $line in
        *'[Y/n] ') echo y ;;
        *'app=> ') printf '%s\n' "CREATE TABLE kept AS SELECT 'before the backup' AS written; \\q" ;;
        *'Type it from your copy to continue: ') echo "$key" ;;
        *$'\n') [[ ! $line =~ ^\ +([0-9a-f-]{40,}) ]] || key=${BASH_REMATCH[1]} ;;
        *) continue ;;
        esac
        line=''
    done
}

step "build the package, and boot a host"
commands=$(awk '/^## / { inside = $0 == "## Install" } /^```/ { code = $0 == "```sh"; next } inside && code' README.md)
[ -n "$commands" ] || fail "README.md has no block of sh in a section \"Install\""
package=${PGSTEAD_DEB:-$(COMPRESSION_LEVEL=1 scripts/package.sh | sed -n 1p)}
ip address add 10.0.1.11/32 dev lo
make_host db1
allow_packages db1
mkdir -p "$work/db1/mnt/backups"
# The host has Debian's Postgres already, and that package enables its unit.
cp /lib/systemd/system/postgresql.service "$work/db1/units/"
install -D -m 644 -t "$work/db1/checkout/target/package" "$package"
printf '%s\n' 'make() { [ "$*" = package ]; }' 'cd /checkout' 'set -euxo pipefail' "$commands" >"$work/db1/readme.sh"
boot db1
on db1 systemctl --quiet enable --now postgresql
# systemd mounts /dev/pts, but the host has no device that makes a terminal.
on db1 ln -s pts/ptmx /dev/ptmx

step "run the commands on a terminal"
mkfifo "$work/keyboard"
# The answers go back to the terminal through the pipe.
# shellcheck disable=SC2094
on db1 timeout 300 script --quiet --return --command 'bash /readme.sh' /dev/null <"$work/keyboard" |
    tee "$out/terminal.log" | answer >"$work/keyboard" ||
    fail "a command has failed, or has not ended in time; the terminal ends with:"$'\n'"$(tail "$out/terminal.log")"

same "the row in the restored cluster" "before the backup" "$(on db1 pgstead psql app-copy -- -qAtc 'SELECT written FROM kept')"
same "the unit of Debian's Postgres" disabled "$(on db1 systemctl is-enabled postgresql || true)"
step "passed"
