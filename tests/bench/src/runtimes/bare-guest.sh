#!/usr/bin/env bash
# Makes the initramfs and the empty data disk of a guest that has Postgres and no pgstead. Its first boot runs initdb, and powers off.
#
# Usage: bare-guest.sh VM_ROOT DIRECTORY PORT
set -euo pipefail
PATH=$PATH:/usr/sbin:/sbin
vm_root=$1 port=$3
mkdir -p "$2/files/modules"
cd "$2/files"
debugfs -R 'dump /usr/bin/busybox busybox' "$vm_root/root.img" 2>/dev/null
chmod 755 busybox
count=10
for name in virtio_ring virtio virtio_mmio virtio_blk failover net_failover virtio_net virtio-rng crc32c_generic crc16 mbcache jbd2 ext4 overlay; do
    find "$vm_root/modules" -name "$name.ko" -exec cp {} "modules/$((count += 1)).ko" \;
done
cat >init <<END
#!/busybox sh
export PATH=/bin
/busybox mkdir -p /bin /proc /dev /image /top/etc /top/data /top/dev /top/tmp /new
/busybox mount -t proc proc /proc
/busybox --install -s /bin
mount -t devtmpfs dev /dev
for module in /modules/*; do insmod \$module; done
ip link set lo up; ip link set eth0 up; ip address add 169.254.77.15/24 dev eth0; ip route add default via 169.254.77.2
echo postgres:x:999:999::/tmp:/bin/sh >/top/etc/passwd; echo postgres:x:999: >/top/etc/group; cp /busybox /top
mount -t ext4 -o ro /dev/vdb /image; mount -t overlay -o lowerdir=/top:/image overlay /new
mount -t ext4 /dev/vdc /new/data; mount -o bind /dev /new/dev; mkdir /dev/shm; mount -t tmpfs shm /new/dev/shm; mount -t tmpfs tmp /new/tmp
run() { chroot /new /busybox su postgres -c "/usr/lib/postgresql/15/bin/\$1"; }
if [ -d /new/data/pgdata ]; then
    run "postgres -D /data/pgdata -h 0.0.0.0 -p $port -k /tmp -c shared_buffers=256MB"
else
    chown 999:999 /new/data; run "initdb -D /data/pgdata -A trust" && echo host all all all trust >>/new/data/pgdata/pg_hba.conf
fi
umount /new/data; reboot -f
END
chmod 755 init
find . | ./busybox cpio -o -H newc >../initramfs 2>/dev/null
mke2fs -q -t ext4 ../empty.disk 1G >/dev/null
