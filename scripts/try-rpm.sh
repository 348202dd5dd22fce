#!/usr/bin/env bash
# Installs, upgrades and removes the RPM with rpm in a throw-away root, and runs the binary of the archive. It needs root.
# That root is no Red Hat system: it has this machine's libraries, and a systemctl that only notes how it was called.
#
# Usage: scripts/try-rpm.sh RPM ARCHIVE
set -euo pipefail
package=$(realpath -- "${1:?expected the path of the RPM}")
archive=$(realpath -- "${2:?expected the path of the archive}")
cd "$(dirname "$0")/.."
source scripts/checks.bash
work=$(mktemp -d)
trap 'rm -rf --one-file-system "$work"' EXIT
root=$work/root

in_root() { rpm --root "$root" "$@"; }

# rpm_calls ARGUMENT...: runs rpm, and prints the calls of systemctl. The root has no packages that could meet a requirement.
rpm_calls() {
    : >"$root/calls"
    in_root --nodeps "$@" >&2 || echo "rpm failed"
    paste -sd ';' "$root/calls"
}

step "unpack the archive"
tar -xf "$archive" -C "$work" --strip-components=1
version=$("$work/pgstead" --version)
grep -q '^ExecStart=/usr/local/bin/pgstead ' "$work/pgstead.service" || fail "the archive's unit names another binary"

mkdir -p "$root"/{bin,etc,run/systemd/system}
cp /bin/{bash,rm} "$root/bin/"
cp /etc/{passwd,group} "$root/etc/"
ldd /bin/{bash,rm} "$work/pgstead" | grep -oP '\s\K/\S+' | sort -u | xargs cp --parents --target-directory="$root"
install /dev/stdin "$root/bin/systemctl" <<'END'
#!/bin/bash
echo "$*" >>/calls
END

step "install the RPM"
in_root --query --package --requires "$package" | grep -F 'libc.so.6(GLIBC_2.34)' >/dev/null || fail "the RPM does not require glibc 2.34"
same "the calls of an installation" "--system daemon-reload" "$(rpm_calls --install "$package")"
same "the version" "$version" "$(chroot "$root" /usr/bin/pgstead --version)"
grep -q '^ExecStart=/usr/bin/pgstead ' "$root/usr/lib/systemd/system/pgstead.service" || fail "the RPM's unit names another binary"
ls "$root"/usr/share/{man/man1/pgstead.1.gz,zsh/site-functions/_pgstead,doc/pgstead/LICENSE-{MIT,APACHE}} >/dev/null

step "remove it"
kept=("$root"/{etc/pgstead/node.toml,var/lib/pgstead/data})
enabled=$root/etc/systemd/system/multi-user.target.wants/pgstead.service
for file in "${kept[@]}" "$enabled"; do install -D /dev/null "$file"; done
same "the calls of a removal" "stop pgstead.service;--system daemon-reload;--system daemon-reload" "$(rpm_calls --erase pgstead)"
for file in "$root"/usr/{bin/pgstead,share/doc/pgstead} "$enabled"; do [ ! -e "$file" ] || fail "the removal left $file"; done

step "upgrade from an earlier version with the same scripts"
in_root --query --package "$package" --queryformat 'Name: pgstead\nVersion: 0\nRelease: 1\nSummary: earlier\nLicense: MIT
%%description\n%%preun -p /bin/bash\n%{PREUN}\n%%postun -p /bin/bash\n%{POSTUN}\n%%files\n' >"$work/earlier.spec"
rpmbuild --quiet -bb --define "_topdir $work" --define "_dbpath $work/db" "$work/earlier.spec"
same "the calls of the earlier version" "" "$(rpm_calls --install "$work"/RPMS/*/*.rpm)"
install -D /dev/null "$enabled"
same "the calls of an upgrade" "--system daemon-reload;try-restart pgstead.service" "$(rpm_calls --upgrade "$package")"
same "the installed packages" "$(in_root --query --package "$package")" "$(in_root --query --all)"
ls "${kept[@]}" "$enabled" >/dev/null
step "the RPM and the archive passed"
