#!/usr/bin/env bash
# Builds a Debian package, an RPM and an archive into target/package, and prints their paths in this order. It needs no root.
# A Debian package and an archive with the symbols of the binary follow.
# The binary is PGSTEAD_BIN or a build of the profile dist. COMPRESSION_LEVEL=1 saves time in a trial.
#
# Usage: scripts/package.sh [ARCH]     (amd64 or arm64; this machine's by default)
set -euo pipefail
fail() { echo "package: $*" >&2 && exit 1; }
own_architecture=$(dpkg --print-architecture)
architecture=${1:-$own_architecture}
case $architecture in
amd64 | x86_64 | x86-64) architecture=amd64 machine=x86_64 in_header=X86-64 ;;
arm64 | aarch64) architecture=arm64 machine=aarch64 in_header=AArch64 ;;
*) fail "pgstead is not built for the processor $architecture; expected amd64 or arm64" ;;
esac
# The prefix of the binutils for that processor, and what runs its programs.
tools=
emulator=()
case $own_architecture:$architecture in
"$architecture:$architecture") ;;
amd64:arm64)
    tools=aarch64-linux-gnu-
    emulator=(qemu-aarch64 -L /usr/aarch64-linux-gnu)
    "$(dirname "$0")/setup.sh" arm64-tools >&2
    ;;
*) fail "a machine with $own_architecture cannot build for $architecture; run make package on one with $architecture" ;;
esac
binary=$("$(dirname "$0")/binary.sh" "$architecture")
cd "$(dirname "$0")/.."
umask 022
built_for=$(LC_ALL=C readelf --file-header "$binary" | sed -n 's/^ *Machine:.* //p')
[ "$built_for" = "$in_header" ] || fail "$binary is built for $built_for, expected $architecture; name its processor with ARCH"
pgstead() { "${emulator[@]}" "$binary" "$@"; }
scripts/check-glibc.sh "$binary"
level=${COMPRESSION_LEVEL:-6}

version=$(pgstead --version | cut -d ' ' -f 2 | tr - '~')
package=target/package/pgstead_${version}_$architecture.deb
# The same binary and commit give the same package.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git log -1 --format=%ct 2>/dev/null || date +%s)}

# The maintainer is the person who builds the package: Debian's variables, or else the author of the commit.
if [ -n "${DEBEMAIL-}" ]; then
    maintainer="${DEBFULLNAME:-$(id -un)} <$DEBEMAIL>"
else
    maintainer=$(git log -1 --format='%an <%ae>' 2>/dev/null || echo "$(id -un) <$(id -un)@$(uname -n)>")
fi

# 3 % above the sizes in docs/reference/measurements.md. Raise them only for a feature that is worth it.
binary_bytes_max=61500000
package_bytes_max=21600000
# The limits were measured for the profile dist on amd64. PGSTEAD_BIN may name any build, such as an earlier release.
check_size() {
    local bytes
    bytes=$(stat --format=%s "$2")
    echo "package: $1 has $bytes bytes" >&2
    if [ -z "${PGSTEAD_BIN-}" ] && [ "$architecture" = amd64 ] && [ "$bytes" -gt "$3" ]; then
        fail "$1 is too large, expected at most $3 bytes; CONTRIBUTING.md says how to find and remove generated code"
    fi
}

stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
root=$stage/debian/pgstead
doc=usr/share/doc/pgstead
mkdir -p "$root"/{DEBIAN,etc/pgstead,usr/bin,usr/share/man/man1} target/package
put() { install -D -m 644 /dev/stdin "$root/$1"; }

"${tools}strip" --remove-section=.comment -o "$root/usr/bin/pgstead" "$binary"
check_size "the stripped binary" "$root/usr/bin/pgstead" "$binary_bytes_max"
sed 's|/usr/local/bin/|/usr/bin/|' packaging/systemd/pgstead.service | put lib/systemd/system/pgstead.service
pgstead completions bash | put usr/share/bash-completion/completions/pgstead
pgstead completions zsh | put usr/share/zsh/vendor-completions/_pgstead
pgstead completions fish | put usr/share/fish/vendor_completions.d/pgstead.fish
pgstead manual "$root/usr/share/man/man1" >/dev/null
gzip -9n "$root"/usr/share/man/man1/*.1

{
    echo "pgstead is licensed under Apache-2.0 (/usr/share/common-licenses/Apache-2.0)"
    printf 'or under the following license, at your option.\n\n'
    cat LICENSE-MIT
} | put "$doc/copyright"
printf 'pgstead (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' "$version" \
    "$maintainer" "$(date -uRd "@$SOURCE_DATE_EPOCH")" | gzip -9n | put "$doc/changelog.gz"
cp -r --parents LICENSE-* README.md ARCHITECTURE.md CHANGELOG.md docs packaging/grafana packaging/prometheus scripts/restore-backup.py "$root/$doc/"
# Every other file that the manual links to.
find README.md ARCHITECTURE.md CHANGELOG.md docs -name '*.md' | while read -r page; do
    { grep -oP '\]\(\K[^)#:]+(?=[)#])' "$page" || true; } | while read -r link; do
        realpath --canonicalize-existing --relative-to=. "$(dirname "$page")/$link"
    done
done | sort -u | xargs cp -r --parents --target-directory="$root/$doc"
put etc/pgstead/node.toml.example <packaging/debian/node.toml.example
echo /etc/pgstead/node.toml.example | put DEBIAN/conffiles

# dpkg-shlibdeps expects the layout of a source package.
touch "$stage/debian/control"
libraries=$(cd "$stage" && DEB_HOST_ARCH=$architecture dpkg-shlibdeps ${tools:+"-l/usr/${tools%-}/lib"} -O "$root/usr/bin/pgstead")
# The libraries of a cross compiler have names such as libc6:arm64 and libgcc-s1-arm64-cross. A host with that processor has the plain ones.
libraries=$(sed -E "s/:$architecture|-$architecture-cross//g" <<<"$libraries")
# The size of a directory depends on the file system, so each one counts as 1 KiB, as in dpkg-gencontrol.
installed_kib=$(find "$root" -type f -printf '%s\n' -o -printf '1\n' | awk '{ sum += int(($1 + 1023) / 1024) } END { print sum }')
sed -e "s/@VERSION@/$version/; s/@ARCHITECTURE@/$architecture/; s/@LIBRARIES@/${libraries#shlibs:Depends=}/" \
    -e "s/@SIZE@/$installed_kib/" packaging/debian/control |
    maintainer=$maintainer awk '$0 == "Maintainer: @MAINTAINER@" { $0 = "Maintainer: " ENVIRON["maintainer"] } 1' | put DEBIAN/control
install packaging/debian/{postinst,prerm,postrm} "$root/DEBIAN/"
(cd "$root" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum) | put DEBIAN/md5sums
chmod -R u=rwX,go=rX "$root"

dpkg-deb -z"$level" --root-owner-group --build "$root" "$stage/package.deb" >/dev/null
check_size "the package" "$stage/package.deb" "$package_bytes_max"

# The RPM runs the Debian scripts, each as a function. Red Hat has no policy layer between a package and systemd.
for script in postinst prerm postrm; do
    printf 'deb-systemd-invoke() { systemctl "$@"; }\nas_debian() {\n%s\n}\n' "$(sed '1d; s/%/%%/g' "packaging/debian/$script")" >"$stage/$script"
done
rpm=pgstead-$version-1.$machine.rpm
rpmbuild --quiet -bb --target "$machine" --define "pgstead_version $version" --define "pgstead_root $root" --define "pgstead_stage $stage" \
    --define "_topdir $stage/rpm" --define "_dbpath $stage/rpm/db" --define "_rpmdir $stage" --define "_rpmfilename $rpm" \
    --define "_binary_payload w$level.xzdio" --define "_buildhost localhost" --define "use_source_date_epoch_as_buildtime 1" \
    --define "clamp_mtime_to_source_date_epoch 1" packaging/rpm/pgstead.spec >&2

plain=pgstead-$version-linux-$machine
install -D -t "$stage/$plain" "$root/usr/bin/pgstead"
install -m 644 -t "$stage/$plain" packaging/systemd/pgstead.service packaging/debian/node.toml.example LICENSE-*
tar -c -C "$stage" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$plain" | gzip -n "-$level" >"$stage/$plain.tar.gz"

# Backtraces, gdb and perf find the symbols by the binary's build id.
build_id=$(readelf --notes "$binary" | sed -n 's/.*Build ID: //p')
[ -n "$build_id" ] || fail "$binary has no build id; expected a build that is linked with --build-id"
root=$stage/symbols
symbols=usr/lib/debug/.build-id/${build_id:0:2}/${build_id:2}.debug
mkdir -p "$root/DEBIAN" "$root/${symbols%/*}"
"${tools}objcopy" --only-keep-debug "$binary" "$root/$symbols"
chmod 644 "$root/$symbols"
{
    echo "Package: pgstead-dbgsym"
    grep -E '^(Version|Architecture|Maintainer):' "$stage/debian/pgstead/DEBIAN/control"
    printf 'Depends: pgstead (= %s)\nSection: debug\nPriority: optional\nBuild-Ids: %s\n' "$version" "$build_id"
    printf 'Description: symbols for pgstead\n With them, backtraces, core files and profiles name functions.\n'
} | put DEBIAN/control
symbols_package=target/package/pgstead-dbgsym_${version}_$architecture.deb
dpkg-deb -z"$level" --root-owner-group --build "$root" "$symbols_package" >/dev/null
tar -c -C "$root" --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$symbols" | gzip -n "-$level" >"${symbols_package%.deb}.tar.gz"

mv "$stage/package.deb" "$package"
mv "$stage/$rpm" "$stage/$plain.tar.gz" target/package/
printf '%s\n' "$package" "target/package/$rpm" "target/package/$plain.tar.gz" "$symbols_package" "${symbols_package%.deb}.tar.gz"
