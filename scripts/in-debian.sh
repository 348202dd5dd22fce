#!/usr/bin/env bash
# Runs a shell line as an ordinary user with sudo, in a clone of this commit, in a minimal root of a Debian release. It needs root.
# The root is made at the first use and kept in target/debian-SUITE, so a build goes on where it has stopped.
# It borrows this machine's network, Rust and cargo-nextest, and has git and make. Everything else is up to scripts/setup.sh.
#
# Usage: scripts/in-debian.sh SUITE LINE
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/checks.bash
suite=${1:?expected a release of Debian, such as bookworm or trixie}
line=${2:?expected a shell line, such as: make test}
[ "$EUID" -eq 0 ] || fail "a root of Debian needs root; run this with sudo"
[ -n "${PGSTEAD_IN_NAMESPACE-}" ] || PGSTEAD_IN_NAMESPACE=1 exec unshare --mount --ipc scripts/in-debian.sh "$@"
export PATH=$PWD/target/runner/bin:$PATH:/usr/sbin:${CARGO_HOME:-$HOME/.cargo}/bin

mkdir -p target
root=$(realpath target)/debian-$suite
home=/srv/user
if [ ! -d "$root$home" ]; then
    step "make a root of $suite"
    rm -rf --one-file-system "$root"
    scripts/debian-root.sh "$suite" "$root" git,make,sudo
    echo 'user ALL=(ALL) NOPASSWD: ALL' | install -m 440 /dev/stdin "$root/etc/sudoers.d/user"
    chroot "$root" useradd --create-home --home-dir "$home" --shell /bin/bash user
    # As on a host. Postgres' user must reach the programs that a test has built.
    chmod 755 "$root$home"
fi
cp -L /etc/resolv.conf "$root/etc/"
printf '127.0.0.1 localhost %s\n' "$(uname -n)" >"$root/etc/hosts"
git bundle create --quiet "$root/opt/pgstead.bundle" HEAD
install "$(command -v cargo-nextest)" "$root/usr/local/bin/"

mount --bind "$root" "$root"
mkdir -p "$root/opt/rust" "$root/mnt"
mount --bind -o ro "$(rustc --print sysroot)" "$root/opt/rust"
for name in dev proc sys; do mount --rbind "/$name" "$root/$name"; done
mount -t tmpfs tmpfs "$root/dev/shm"
cd "$root"
# In a chroot, the kernel would refuse user namespaces.
pivot_root . mnt
hash -r
umount --lazy /mnt
exec setpriv --reuid user --regid user --init-groups env -i HOME="$home" USER=user LANG=C.UTF-8 \
    PATH=/opt/rust/bin:/usr/local/bin:/usr/bin:/bin bash -euo pipefail -c "
        git -c init.defaultBranch=main init --quiet ~/pgstead
        cd ~/pgstead
        git fetch --quiet /opt/pgstead.bundle HEAD
        git reset --quiet --hard FETCH_HEAD
        $line"
