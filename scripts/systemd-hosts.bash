# Three hosts, for a script that runs as root in its own network and mount namespaces. It sets `binary` and `out` first.
# Each host is a set of namespaces with systemd as pid 1. The hosts share a private loopback network, and run no unit but pgstead's.
# A host has this machine's /usr read-only, with the binary in /usr/local/bin. After `allow_packages`, it has an overlay of /usr instead.
# shellcheck disable=SC2154

work=$(mktemp -d /var/tmp/pgstead-hosts.XXXXXX)
groups=$(findmnt -nlo TARGET -t cgroup2 | head -n 1)/$(basename "$work")
hosts=(db1 db2 db3)
declare -A booted
export PGSTEAD_PROFILE=$work/db1/var/lib/pgstead/secrets/admin.json
ip link set lo up

pgstead() { "$binary" "$@"; }
address() { echo "127.0.${1#db}.1"; }
init_of() { pgrep --parent "${booted[$1]}"; }
on() { nsenter --target "$(init_of "$1")" --all --root --wd env -i PATH=/usr/local/bin:/usr/bin:/usr/sbin "${@:2}"; }
cluster() { pgstead cluster show app --output json | jq -r "$1"; }
leader() { cluster '.members[] | select(.role == "leader") | .node.name'; }
healthy() { same "the cluster" "healthy 2" "$(cluster '"\(.health) \([.members[] | select(.in_sync_set)] | length)"')"; }
voting() { same "the voters" "$1" "$(pgstead node list --output json | jq '[.[] | select(.votes and .observed.reachable)] | length')"; }
sql() { pgstead psql app -- -qAtc "$1"; }

make_host() {
    local root=$work/$1 unit
    mkdir -p "$root"/{dev,etc,proc,run,sys,tmp,units/pgstead.service.d,usr,var/lib,var/log}
    chmod 1777 "$root/tmp"
    for name in bin lib lib64 sbin; do ln -s "usr/$name" "$root/$name"; done
    grep -E '^(root|postgres):' /etc/passwd >"$root/etc/passwd"
    grep -E '^(root|postgres):' /etc/group >"$root/etc/group"
    cp /etc/{os-release,ld.so.cache} "$root/etc/"
    # Without local-fs.target, a shutdown would unmount the program before the unit's ExecStop runs.
    for unit in {basic,final,local-fs,multi-user,network-online,reboot,shutdown,sysinit,umount}.target systemd-reboot.service; do
        cp "/lib/systemd/system/$unit" "$root/units/"
    done
    # Without a capability for these limits, the unit would not start.
    printf '[Service]\nStandardOutput=append:/var/log/pgstead.log\nLimitNOFILE=%s\nOOMScoreAdjust=\n' "$(ulimit -Hn)" \
        >"$root/units/pgstead.service.d/try.conf"
}

# Lets apt install packages whose dependencies this machine has. No package source is configured.
allow_packages() {
    local root=$work/$1
    mkdir -p "$root".{upper,overlay} "$root"/etc/{apt/{apt.conf.d,preferences.d,sources.list.d},systemd/system} \
        "$root"/var/{cache/apt/archives/partial,lib/{apt/lists/partial,dpkg/{info,updates}},log/apt}
    cp -a /etc/alternatives "$root/etc/"
    cp /var/lib/dpkg/status "$root/var/lib/dpkg/"
    cp /var/lib/dpkg/info/format "$root/var/lib/dpkg/info/"
    ln -s /lib/systemd/system/pgstead.service "$root/units/"
}

# Runs as pid 1 of the new namespaces. The kernel's settings are read-only there, so systemd changes nothing outside.
become_host() {
    mount --bind "$1" "$1"
    cd "$1" || exit
    if [ -d "$1.upper" ]; then
        mount -t overlay -o "lowerdir=/usr,upperdir=$1.upper,workdir=$1.overlay" overlay usr
        mount -t tmpfs tmpfs usr/local/bin
    else
        mount --bind -o ro /usr usr
        mount -t tmpfs tmpfs usr/local/bin
        touch usr/local/bin/pgstead
        mount --bind -o ro "$2" usr/local/bin/pgstead
    fi
    mount -t proc proc proc
    mount --bind -o ro proc/sys proc/sys
    mount -t sysfs -o ro sysfs sys
    mount -t cgroup2 cgroup2 sys/fs/cgroup
    mount -t tmpfs -o mode=755 tmpfs run
    mount -t tmpfs -o mode=755 tmpfs dev
    for device in null zero random urandom; do
        touch "dev/$device"
        mount --bind "/dev/$device" "dev/$device"
    done
    pivot_root . run
    umount --lazy run
    exec env -i container=pgstead SYSTEMD_UNIT_PATH=/etc/systemd/system:/units SYSTEMD_GENERATOR_PATH=/none setpriv \
        --bounding-set=-sys_time,-sys_module,-sys_rawio,-mknod /lib/systemd/systemd --unit=multi-user.target --log-target=null
}
export -f become_host

boot() {
    local group=$groups/$1-$SECONDS
    mkdir -p "$group"
    (
        echo "$BASHPID" >"$group/cgroup.procs"
        exec unshare --mount --pid --ipc --uts --cgroup --kill-child bash -ec 'become_host "$@"' - "$work/$1" "$binary"
    ) >>"$out/$1-boot.log" 2>&1 </dev/null &
    booted[$1]=$!
    wait_for 60 "systemd on $1" has_booted "$1"
}
has_booted() { same "pid 1" systemd "$(cat "/proc/$(init_of "$1")/comm")" && on "$1" systemctl is-active multi-user.target; }

clean_up() {
    [ $? -eq 0 ] || echo "the logs are in $out" >&2
    rm -f "$work/writes"
    for job in $(jobs -pr); do kill -KILL "$job" || true; done
    wait 2>/dev/null
    for host in "${hosts[@]}"; do cp "$work/$host/var/log/pgstead.log" "$out/$host.log" || true; done
    [ ! -d "$groups" ] || wait_for 30 "the end of the hosts" find "$groups" -depth -type d -delete
    rm -rf --one-file-system "$work"
}

rm -rf "$out"
mkdir -p "$out"
trap clean_up EXIT
