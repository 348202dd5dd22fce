#!/usr/bin/env bash
# Installs what building, running and testing pgstead needs and this machine lacks; says what before it does.
#
# Usage: scripts/setup.sh [build] [postgres] [runner] [test] [vm] [verify]     (all of them when none is named)
#   build      a C compiler and Rust
#   postgres   a Postgres server with its tools, without starting a cluster of its own
#   runner     cargo-nextest, in target/ unless a recent one is installed, xz, mke2fs, and two English locales; `make test` needs nothing beyond these three parts
#   test       the runner, and what the other tiers use besides: a Postgres client that is not ours, the part faults, mkfs.xfs, WireGuard, dig and
#              arping; pgBackRest; an LDAP server, BIRD, HAProxy and unbound (none is started); Chromium; and in target/ a newer Postgres, an S3
#              server, an accessibility checker, an OpenID provider, OCI images of this machine's Postgres, and a registry for them
#   vm         QEMU, and in target/ the virtual machine with real LVM that volumes are tested in
#   verify     rustfmt, clippy, cargo-deny, shellcheck, and in target/ ruff and mypy
# Only when they are named:
#   faults     ip, nft and strace, for drills that break the network or a disk
#   package    the tools that build the Debian package and the RPM
#   arm64      what builds for arm64 on an amd64 machine: Rust's library for it, and the part arm64-tools, which has a C compiler and QEMU
#   vm-arm64   QEMU for arm64, and in target/ the virtual machine with that processor
#   debootstrap the program that makes a root of Debian
#   docker     Docker, Compose, debootstrap, and a YAML reader for the CI templates
#   seaweedfs  a second S3 server, from conda-forge into target/; it needs micromamba
#   azurite    Microsoft's emulator of Azure Blob Storage, from npm into target/
#   pinned     Postgres 15 and 17 in exact minor versions, from conda-forge into target/; it needs micromamba
#   pinned-16  the same for Postgres 16
#   pinned-18  the same for Postgres 18
#   extensions Postgres 15 and 17 with pgvector, PostGIS, pg_cron and pgaudit in target/; it needs micromamba
#   images     all OCI images for the tests in target/, also those of Postgres 17 and of two minor versions
#   patroni    Patroni in target/, and etcd (neither is started)
#   systemd    what the hosts of scripts/systemd-hosts.bash need
#   ansible    ansible-core in target/, and what the hosts of its test need
#   pgbackrest the program that backups are measured beside
#   node       only checks for Node.js 26, which the parts test and azurite need too
#   python     Python, for scripts/rotation
# Alone, the name of a tier with "-tier", such as wide-tier, stands for all the parts that this tier of the tests needs.
# Quick and silent but for one line when nothing is missing. Works on Debian and its kin; elsewhere it names what to install.
set -euo pipefail
cd "$(dirname "$0")/.."

rust_wanted=1.100.1
node_wanted=26
postgres_wanted=15
# Pinned, so that a new release of it cannot change the verdict on an old commit.
deny_wanted=0.19.0
nextest_wanted=0.9.132
# A debug build of everything takes about 5 GB, three members of a cluster some 200 MB.
disk_free_wanted_gb=6

export PATH="$PATH:${CARGO_HOME:-$HOME/.cargo}/bin"

say() { echo "setup: $*"; }
fail() {
    echo "setup: $*" >&2
    exit 1
}
has() { command -v "$1" >/dev/null 2>&1; }

parts=("$@")
case "${parts[*]-}" in
"") parts=(build postgres test vm verify) ;;
postgres-tier | isolated-tier) parts=(build postgres test pinned) ;;
wide-tier) parts=(build postgres test pinned pinned-16 pinned-18 extensions patroni images) ;;
slow-tier | microvm-tier) parts=(build postgres test pinned pinned-16 pinned-18 extensions patroni images vm) ;;
long-tier) parts=(build postgres test pinned pinned-16 pinned-18 extensions patroni images vm seaweedfs azurite) ;;
esac
packages=() # Debian packages.
rust=()     # Any of: toolchain, components, arm64.
pinned=()   # Versions of Postgres, under target/.
deny=no
runner=no
locales=() # For /usr/lib/locale.
linters=no
seaweedfs=no
azurite=no
patroni=no
extensions=no
ansible=no
newer=no # Postgres, unpacked under target/.
s3=no    # Python packages, under target/.
axe=no   # An npm package, under target/.
vm=no    # A kernel and a root for it, under target/.
vm_arm64=no
# OCI archives under target/: no, quick or long.
images=no

# What is missing. ----------------------------------------------------------------------------------------------------

# $1 >= $2, as versions.
at_least() { [ "$(printf '%s\n%s\n' "$1" "$2" | sort -V | head -n 1)" = "$2" ]; }

has_rust() {
    local version
    version=$(cargo --version 2>/dev/null | cut -d ' ' -f 2) && [ -n "$version" ] && at_least "${version%%-*}" "$rust_wanted"
}

# Every server of a recent enough version, with the tools that come in other packages.
has_postgres() {
    local bin
    for bin in /usr/lib/postgresql/*/bin; do
        if at_least "$(basename "$(dirname "$bin")")" "$postgres_wanted" &&
            [ -x "$bin/postgres" ] && [ -x "$bin/pg_rewind" ] && [ -x "$bin/pg_basebackup" ] && [ -x "$bin/pgbench" ]; then
            return 0
        fi
    done
    return 1
}

# The major version that Debian's package `postgresql` brings.
packaged_major() {
    local major
    major=$(apt-cache depends postgresql 2>/dev/null | sed -n 's/.*Depends: postgresql-\([0-9]*\)$/\1/p')
    echo "${major:-$postgres_wanted}"
}

check_build() {
    if ! has cc || [ ! -e /usr/include/stdio.h ]; then packages+=(gcc libc6-dev); fi
    has make || packages+=(make)
    if ! has_rust; then
        rust+=(toolchain)
        if ! has rustup && ! has curl; then packages+=(curl ca-certificates); fi
    fi
    local free_gb wanted_gb=$disk_free_wanted_gb
    # What is built already need not be built again.
    [ ! -d target/debug/build ] || wanted_gb=2
    free_gb=$(($(df --output=avail -k . | tail -n 1) / 1024 / 1024))
    [ "$free_gb" -ge "$wanted_gb" ] ||
        fail "$PWD has $free_gb GB free, expected at least $wanted_gb GB for the build; free some space and try again"
}

# Debian's own Node.js is too old, so this installs nothing.
check_node() {
    local version
    version=$(node --version 2>/dev/null) && at_least "${version#v}" "$node_wanted" ||
        fail "these tests need Node.js $node_wanted or newer with npm, and this machine has ${version:-none}; install it from https://nodejs.org"
    has npm || fail "these tests need npm, and this machine has Node.js $version without it; install npm from https://nodejs.org"
}

check_postgres() {
    has_postgres || packages+=("postgresql" postgresql-client postgresql-contrib)
}

check_faults() {
    has ip || [ -x /usr/sbin/ip ] || [ -x /sbin/ip ] || packages+=(iproute2)
    has nft || [ -x /usr/sbin/nft ] || packages+=(nftables)
    has strace || packages+=(strace)
}

check_runner() {
    local version name
    # The data of earlier releases is stored with it.
    has xz || packages+=(xz-utils)
    # For the unit tests of a microVM's disk.
    has mke2fs || [ -x /usr/sbin/mke2fs ] || [ -x /sbin/mke2fs ] || packages+=(e2fsprogs)
    # Locales of real sites. Postgres finds them only among the machine's own.
    for name in en_US en_GB; do locale -a | grep -x "$name.utf8" >/dev/null || locales+=("$name"); done
    [ -r /usr/share/i18n/locales/en_US ] || packages+=(locales)
    version=$(PATH=$PWD/target/runner/bin:$PATH cargo-nextest --version 2>/dev/null | sed -n '1s/^[^ ]* \([0-9.]*\).*/\1/p') &&
        at_least "$version" "$nextest_wanted" || runner=yes
}

check_test() {
    check_runner
    check_faults
    has readelf || packages+=(binutils)
    has curl || packages+=(curl)
    has jq || packages+=(jq)
    has faketime || packages+=(faketime)
    has mkfs.xfs || [ -x /usr/sbin/mkfs.xfs ] || packages+=(xfsprogs)
    has slapd || [ -x /usr/sbin/slapd ] || packages+=(slapd)
    has rsyslogd || [ -x /usr/sbin/rsyslogd ] || packages+=(rsyslog)
    compgen -G '/usr/lib/postgresql/*/lib/pgaudit.so' >/dev/null || packages+=("postgresql-$(packaged_major)-pgaudit")
    has bird || [ -x /usr/sbin/bird ] || packages+=(bird2)
    has unbound || [ -x /usr/sbin/unbound ] || packages+=(unbound)
    has haproxy || [ -x /usr/sbin/haproxy ] || packages+=(haproxy)
    [ -x /usr/sbin/pgbouncer ] || packages+=(pgbouncer)
    has pgbackrest || packages+=(pgbackrest)
    has dig || packages+=(bind9-dnsutils)
    has arping || packages+=(iputils-arping)
    has wg || packages+=(wireguard-tools)
    has wireguard-go || has wireguard || packages+=(wireguard-go)
    /usr/bin/python3 -c 'import psycopg2' 2>/dev/null || packages+=(python3-psycopg2)
    has openssl || packages+=(openssl)
    has chromium || packages+=(chromium fonts-liberation)
    cmp -s tests/browser/package.json target/browser/installed.json || axe=yes
    check_node
    scripts/newer-postgres.sh --have || newer=yes
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    cmp -s tests/cluster/requirements.txt target/python/requirements.txt || s3=yes
    [ "$images" != no ] || scripts/test-images.py --have 2>/dev/null || images=quick
    check_image_sources
}

# Postgres accepts locales-all in place of locales, but only locales has the source of the images' locale.
check_image_sources() {
    [ -r /usr/share/i18n/locales/en_US ] || packages+=(locales)
    has python3 || packages+=(python3)
}

check_images() {
    scripts/test-images.py --have --long 2>/dev/null || images=long
    check_image_sources
}

check_vm_tools() {
    has zstd || packages+=(zstd)
    has mke2fs || [ -x /usr/sbin/mke2fs ] || [ -x /sbin/mke2fs ] || packages+=(e2fsprogs)
    [ -r /usr/share/keyrings/debian-archive-keyring.gpg ] || packages+=(debian-archive-keyring)
}

check_vm() {
    has qemu-system-x86_64 || packages+=(qemu-system-x86)
    check_vm_tools
    scripts/vm-root.sh --have || vm=yes
}

check_vm-arm64() {
    has qemu-system-aarch64 || packages+=(qemu-system-arm)
    has qemu-aarch64 || packages+=(qemu-user)
    check_vm_tools
    scripts/vm-root.sh --arm64 --have || vm_arm64=yes
}

check_verify() {
    has_rust || { [[ " ${rust[*]-} " == *" toolchain "* ]] || rust+=(toolchain); }
    if has_rust && ! { cargo fmt --version && cargo clippy --version; } >/dev/null 2>&1; then rust+=(components); fi
    # Without a command it prints its name and version.
    target/tools/bin/cargo-deny --version 2>/dev/null | grep "^cargo-deny $deny_wanted\$" >/dev/null || deny=yes
    has shellcheck || packages+=(shellcheck)
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    cmp -s scripts/linters.txt target/linters/linters.txt || linters=yes
}

check_package() {
    has dpkg-shlibdeps || packages+=(dpkg-dev)
    has rpmbuild || packages+=(rpm)
    has strip || packages+=(binutils)
}

check_arm64-tools() {
    has aarch64-linux-gnu-gcc && [ -e /usr/aarch64-linux-gnu/include/stdio.h ] || packages+=(gcc-aarch64-linux-gnu libc6-dev-arm64-cross)
    has qemu-aarch64 || packages+=(qemu-user)
}

check_arm64() {
    check_arm64-tools
    compgen -G "$(rustc --print target-libdir --target aarch64-unknown-linux-gnu 2>/dev/null)/libstd-*.rlib" >/dev/null || rust+=(arm64)
}

check_debootstrap() {
    has debootstrap || [ -x /usr/sbin/debootstrap ] || packages+=(debootstrap)
    [ -r /usr/share/keyrings/debian-archive-keyring.gpg ] || packages+=(debian-archive-keyring)
}

check_docker() {
    if ! has docker || ! { has dockerd || [ -x /usr/sbin/dockerd ] || docker info >/dev/null 2>&1; }; then packages+=(docker.io); fi
    docker compose version >/dev/null 2>&1 || has docker-compose || packages+=(docker-compose)
    check_debootstrap
    has strip || packages+=(binutils)
    has jq || packages+=(jq)
    /usr/bin/python3 -c 'import yaml' 2>/dev/null || packages+=(python3-yaml)
}

check_patroni() {
    has etcd || packages+=(etcd-server)
    /usr/bin/python3 -c 'import psycopg2' 2>/dev/null || packages+=(python3-psycopg2)
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    cmp -s tests/cluster/patroni.txt target/patroni/patroni.txt || patroni=yes
}

check_systemd() {
    check_faults
    has jq || packages+=(jq)
    has pgrep || packages+=(procps)
    has script || packages+=(bsdutils)
    [ -x /lib/systemd/systemd ] || packages+=(systemd)
}

check_ansible() {
    check_systemd
    /usr/bin/python3 -c 'import apt' 2>/dev/null || packages+=(python3-apt)
    /usr/bin/python3 -c 'import ensurepip' 2>/dev/null || packages+=(python3-venv)
    cmp -s scripts/ansible.txt target/ansible/ansible.txt || ansible=yes
}

check_pinned() { scripts/pinned-postgres.sh --have "$@" || pinned+=("$@"); }

for part in "${parts[@]}"; do
    case "$part" in
    build | postgres | runner | test | vm | vm-arm64 | verify | faults | package | arm64 | arm64-tools | debootstrap | docker | node | patroni | systemd | ansible | images) "check_$part" ;;
    seaweedfs) has weed || [ -x target/seaweedfs/bin/weed ] || seaweedfs=yes ;;
    azurite)
        cmp -s tests/cluster/azurite.json target/azurite/installed.json || azurite=yes
        check_node
        ;;
    pinned) check_pinned 15.17 15.18 17.10 ;;
    extensions) scripts/extensions.sh --have || extensions=yes ;;
    pinned-16) check_pinned 16.14 ;;
    pinned-18) check_pinned 18.6 ;;
    python) has python3 || packages+=(python3) ;;
    pgbackrest) has pgbackrest && has python3 || packages+=(pgbackrest python3) ;;
    *) fail "there is no part $part; expected build, postgres, runner, test, vm, vm-arm64, verify, faults, package, arm64, arm64-tools, debootstrap, docker, node, patroni, systemd, ansible, images, seaweedfs, azurite, extensions, pinned, pinned-16, pinned-18, pgbackrest or python" ;;
    esac
done

if [ ${#packages[@]} -eq 0 ] && [ $((${#rust[@]} + ${#pinned[@]} + ${#locales[@]})) -eq 0 ] && [[ $runner$deny$linters$newer$vm$vm_arm64$s3$seaweedfs$axe$patroni$ansible$images$azurite$extensions =~ ^(no)+$ ]]; then
    say "nothing is missing for: ${parts[*]}"
    exit 0
fi
[ ${#packages[@]} -eq 0 ] || say "will install the Debian packages: ${packages[*]}"
[[ " ${rust[*]-} " != *" toolchain "* ]] || say "will install Rust $rust_wanted with rustup, for this user"
[[ " ${rust[*]-} " != *" components "* ]] || say "will install rustfmt and clippy with rustup, for this user"
[[ " ${rust[*]-} " != *" arm64 "* ]] || say "will install Rust's library for arm64 with rustup, for this user"
[ ${#locales[@]} -eq 0 ] || say "will compile the locales ${locales[*]} into /usr/lib/locale; the machine's default stays"
[ "$s3" = no ] || say "will install the Python packages of tests/cluster/requirements.txt into target/python"
[ "$axe" = no ] || say "will install the npm package of tests/browser/package.json into target/browser"
[ "$runner" = no ] || say "will install cargo-nextest $nextest_wanted into target/runner (without micromamba, its build takes some minutes)"
[ "$deny" = no ] || say "will install cargo-deny $deny_wanted into target/tools (without micromamba, its build takes two minutes)"
[ "$azurite" = no ] || say "will install the npm package of tests/cluster/azurite.json into target/azurite"
[ "$seaweedfs" = no ] || say "will install SeaweedFS from conda-forge into target/seaweedfs"
[ "$patroni" = no ] || say "will install the Python packages of tests/cluster/patroni.txt into target/patroni"
[ "$ansible" = no ] || say "will install the Python packages of scripts/ansible.txt into target/ansible"
[ "$linters" = no ] || say "will install the Python packages of scripts/linters.txt into target/linters"

# Installing it. ------------------------------------------------------------------------------------------------------

as_root() {
    if [ "$(id -u)" -eq 0 ]; then
        "$@"
    elif [ -t 0 ]; then
        sudo "$@"
    else
        sudo -n "$@" # Nobody is there to type a password.
    fi
}

install_packages() {
    has apt-get || fail "this machine has no apt-get; install by its own means what Debian calls: ${packages[*]}"
    if [ "$(id -u)" -ne 0 ]; then
        has sudo || fail "installing needs root; run as root: apt-get install ${packages[*]}"
        as_root true 2>/dev/null || fail "sudo was refused; run as root: apt-get install ${packages[*]}"
    fi
    local apt=(as_root env DEBIAN_FRONTEND=noninteractive UCF_FORCE_CONFFOLD=1 apt-get -qq -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=300)
    # Debian starts a cluster of its own with every new server: it would take port 5432, and nobody asked for it. The
    # setting stands for as long as this installation takes; clusters that are there already are not touched by it.
    local drop_in=/etc/postgresql-common/createcluster.d/pgstead-setup.conf
    as_root mkdir -p "$(dirname "$drop_in")"
    echo "create_main_cluster = false" | as_root tee "$drop_in" >/dev/null
    trap 'as_root rm -f '"$drop_in" EXIT
    "${apt[@]}" update || say "apt-get update failed; going on with the lists that are there"
    # Without a configuration, slapd starts no service. The tests run their own on loopback.
    if [[ " ${packages[*]} " == *" slapd "* ]]; then
        echo "slapd slapd/no_configuration boolean true" | as_root debconf-set-selections
    fi
    # Debian starts these at once, and unbound would become the machine's resolver. The tests run their own in namespaces.
    local pair unit
    for pair in etcd-server:etcd bird2:bird haproxy:haproxy pgbouncer:pgbouncer unbound:unbound unbound:unbound-resolvconf; do
        unit=${pair#*:}.service
        if [[ " ${packages[*]} " == *" ${pair%:*} "* ]] && [ -d /run/systemd/system ]; then
            say "masking $unit, so that it does not start; 'systemctl unmask $unit' undoes that"
            as_root systemctl --quiet mask "$unit"
        fi
    done
    "${apt[@]}" install -y --no-install-recommends "${packages[@]}" ||
        fail "apt-get could not install ${packages[*]}; see its own words above"
    as_root rm -f "$drop_in"
    trap - EXIT
}

install_toolchain() {
    if ! has rustup; then
        local host url folder
        host="$(uname -m)-unknown-linux-gnu"
        url="https://static.rust-lang.org/rustup/dist/$host/rustup-init"
        folder=$(mktemp -d)
        curl -fsS --retry 3 -o "$folder/rustup-init" "$url" && curl -fsS --retry 3 -o "$folder/sum" "$url.sha256" ||
            fail "could not fetch $url; install Rust $rust_wanted or newer by hand"
        (cd "$folder" && echo "$(cut -d ' ' -f 1 sum)  rustup-init" | sha256sum --check --quiet) ||
            fail "$url does not have the checksum that is published with it; nothing was installed"
        chmod +x "$folder/rustup-init"
        "$folder/rustup-init" -y --quiet --no-modify-path --profile minimal --component rustfmt --component clippy \
            --default-toolchain "$rust_wanted"
        rm -r "$folder"
    else
        rustup toolchain install "$rust_wanted" --profile minimal --component rustfmt --component clippy
        has_rust || rustup default "$rust_wanted"
    fi
    has_rust || fail "Rust is installed, and cargo is still not $rust_wanted or newer; is another one first in PATH?"
}

install_components() {
    has rustup || fail "rustfmt or clippy is missing; install them by the means by which Rust was installed"
    rustup component add rustfmt clippy
}

install_arm64() {
    has rustup && rustup target add aarch64-unknown-linux-gnu ||
        fail "Rust's library for aarch64-unknown-linux-gnu is missing; install it by the means by which Rust was installed"
}

install_s3() {
    /usr/bin/python3 -m venv --clear target/python
    target/python/bin/python -m pip install --quiet --requirement tests/cluster/requirements.txt ||
        fail "pip could not install tests/cluster/requirements.txt; see above"
    cp tests/cluster/requirements.txt target/python/
}

install_patroni() {
    rm -rf target/patroni
    /usr/bin/python3 -m venv target/patroni/installer
    target/patroni/installer/bin/python -m pip install --quiet --target target/patroni --requirement tests/cluster/patroni.txt ||
        fail "pip could not install tests/cluster/patroni.txt; see above"
    cp tests/cluster/patroni.txt target/patroni/
}

install_axe() {
    mkdir -p target/browser
    cp tests/browser/package.json target/browser/
    npm install --prefix target/browser --silent --no-audit --no-fund --no-package-lock --ignore-scripts ||
        fail "npm could not install tests/browser/package.json; see above"
    cp tests/browser/package.json target/browser/installed.json
}

install_ansible() {
    /usr/bin/python3 -m venv --clear target/ansible
    target/ansible/bin/python -m pip install --quiet --no-compile --requirement scripts/ansible.txt ||
        fail "pip could not install scripts/ansible.txt; see above"
    cp scripts/ansible.txt target/ansible/
}

install_linters() {
    /usr/bin/python3 -m venv --clear target/linters
    target/linters/bin/python -m pip install --quiet --no-compile --requirement scripts/linters.txt ||
        fail "pip could not install scripts/linters.txt; see above"
    cp scripts/linters.txt target/linters/
}

install_azurite() {
    mkdir -p target/azurite
    cp tests/cluster/azurite.json target/azurite/package.json
    npm install --prefix target/azurite --silent --no-audit --no-fund --no-package-lock --ignore-scripts ||
        fail "npm could not install tests/cluster/azurite.json; see above"
    cp tests/cluster/azurite.json target/azurite/installed.json
}

install_seaweedfs() {
    has micromamba || fail "SeaweedFS comes from conda-forge; install micromamba, or put the program weed into the PATH"
    micromamba create --quiet --yes --prefix "$PWD/target/seaweedfs" --channel conda-forge seaweedfs ||
        fail "micromamba could not install seaweedfs; see above"
}

# Installs the version $2 of the crate $1 into the directory $3.
install_tool() {
    rm -rf "$3"
    if has micromamba && micromamba create --quiet --yes --prefix "$PWD/$3" --channel conda-forge "$1=$2"; then
        return
    fi
    # Unoptimised: built in half the time, and fast enough all the same.
    env -u RUSTC_WORKSPACE_WRAPPER cargo install --quiet --locked --debug --config profile.dev.debug=false --root "$3" \
        --target-dir "$3/build" --force "$1" --version "$2" ||
        fail "$1 $2 could not be built; see above"
    rm -rf "$3/build"
}

[ ${#packages[@]} -eq 0 ] || install_packages
for what in "${rust[@]}"; do "install_$what"; done
for name in "${locales[@]}"; do
    compile=(localedef --no-archive -i "$name" -f UTF-8 "$name.UTF-8")
    as_root "${compile[@]}" || fail "run as root: ${compile[*]}"
done
[ "$runner" = no ] || install_tool cargo-nextest "$nextest_wanted" target/runner
[ "$deny" = no ] || install_tool cargo-deny "$deny_wanted" target/tools
[ "$linters" = no ] || install_linters
[ "$s3" = no ] || install_s3
[ "$patroni" = no ] || install_patroni
[ "$ansible" = no ] || install_ansible
[ "$axe" = no ] || install_axe
[ "$azurite" = no ] || install_azurite
[ "$seaweedfs" = no ] || install_seaweedfs
# It says itself what it fetches.
[ "$newer" = no ] || scripts/newer-postgres.sh
[ ${#pinned[@]} -eq 0 ] || scripts/pinned-postgres.sh "${pinned[@]}"
[ "$extensions" = no ] || scripts/extensions.sh
[ "$vm" = no ] || scripts/vm-root.sh
[ "$vm_arm64" = no ] || scripts/vm-root.sh --arm64
[ "$images" != quick ] || scripts/test-images.py
[ "$images" != long ] || scripts/test-images.py --long

# A package may be there and not bring what it was installed for (another release of Debian).
for part in "${parts[@]}"; do
    [ "$part" != postgres ] || has_postgres ||
        fail "no Postgres of version $postgres_wanted or newer under /usr/lib/postgresql; add the repository of apt.postgresql.org"
done
say "done"
