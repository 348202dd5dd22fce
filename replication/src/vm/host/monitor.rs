//! The monitor: QEMU 7.2 or later, with the machine type `microvm`. No other file knows its arguments.

use crate::proc::ProcessId;
use crate::vm::wire::{BOOT_DISK, DATA_DISK, GUEST, IMAGE_DISK, NAME_SERVER, NETWORK, REQUEST_PORT, ROUTER};
use crate::vm_config::{Accel, VmConfig};
use pgstead_types::Bytes;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};
use std::io;
use std::net::SocketAddrV4;
use std::path::Path;

pub const PROGRAM: &str = "qemu-system-x86_64";
/// The part of a member's memory that is left to the monitor itself. The host's page tables take 1/128 more.
const OWN_MEMORY_MIB: u64 = 160;
/// An emulator also keeps the code that it has translated. It stalls the guest each time this is full.
const TRANSLATED_MIB: u64 = 256;
/// The least memory of a guest, also if the monitor's part leaves less.
const GUEST_MIB_MIN: u64 = 608;
/// What the guest's kernel takes before it unpacks the initramfs.
const KERNEL_MIB: u64 = 96;
const BACKLOG: i32 = 1024;

/// The guest's kernel makes the monitor exit when it panics, and it panics when pgstead exits.
const KERNEL_OPTIONS: &str = "console=ttyS0 loglevel=4 panic=-1 reboot=t pci=off initcall_blacklist=pci_arch_init noreplace-smp cryptomgr.notests";
/// An emulator translates code again for each new address, and has no speculation that the kernel must guard against.
const EMULATED_OPTIONS: &str = "norandmaps mitigations=off init_on_alloc=0 nowatchdog no_timer_check tsc=reliable";

pub struct Launch<'a> {
    pub vm: &'a VmConfig,
    pub initramfs: &'a Path,
    pub initramfs_size: Bytes,
    pub boot_disk: &'a Path,
    pub image_disk: &'a Path,
    pub data_disk: &'a Path,
    /// The data disk bypasses the host's page cache, if its file system can. The guest has a cache of its own.
    pub is_direct: bool,
    pub postgres: SocketAddrV4,
    pub requests: SocketAddrV4,
}

impl Launch<'_> {
    pub fn arguments(&self) -> Vec<String> {
        let VmConfig { host, cpus, memory } = self.vm;
        let (accel, processor, options) = match host.accel {
            Accel::Kvm => ("kvm".to_string(), "host", String::new()),
            // This model has the instructions for AES and CRC32C, which QEMU runs fast, and no wide vectors, which it runs slowly.
            Accel::Tcg => (
                format!("tcg,tb-size={TRANSLATED_MIB}"),
                "Westmere-v1",
                format!("{EMULATED_OPTIONS} tsc_early_khz={}", measure_tsc_khz()),
            ),
        };
        let own_mib =
            OWN_MEMORY_MIB + (memory.0 >> 20) / 128 + if host.accel == Accel::Tcg { TRANSLATED_MIB } else { 0 };
        // The kernel holds the archive while it unpacks it, and its root file system may fill only half of the rest.
        let least_mib = GUEST_MIB_MIN.max(KERNEL_MIB + 3 * (self.initramfs_size.0 >> 20));
        let (postgres, requests, (network, prefix)) = (self.postgres, self.requests, NETWORK);
        let netdev = format!(
            "user,id=net,ipv6=off,net={network}/{prefix},host={ROUTER},dns={NAME_SERVER},\
             hostfwd=tcp:{postgres}-{GUEST}:{},hostfwd=tcp:{requests}-{GUEST}:{REQUEST_PORT}",
            postgres.port()
        );
        let mut pairs = vec![
            ("-machine", "microvm,rtc=on,dump-guest-core=off".to_string()),
            ("-accel", accel),
            ("-cpu", processor.to_string()),
            ("-smp", cpus.to_string()),
            ("-m", (memory.0 >> 20).saturating_sub(own_mib).max(least_mib).to_string()),
            ("-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny".to_string()),
            ("-display", "none".to_string()),
            // The guard writes the monitor's output to the member's server log.
            ("-serial", "stdio".to_string()),
            ("-kernel", host.kernel.display().to_string()),
            ("-initrd", self.initramfs.display().to_string()),
            ("-append", format!("{KERNEL_OPTIONS} {options} -- guest")),
            ("-global", "virtio-mmio.force-legacy=false".to_string()),
            ("-netdev", netdev),
            ("-device", "virtio-net-device,netdev=net".to_string()),
            ("-device", "virtio-rng-device".to_string()),
        ];
        // Both cache modes pass every flush on to the disk. By default a full host would pause the guest instead of failing its write.
        let cache = if self.is_direct { "none" } else { "writeback" };
        let data = format!("cache={cache},discard=unmap,werror=report,rerror=report");
        for (name, file, options) in [
            (BOOT_DISK, self.boot_disk, "readonly=on"),
            (IMAGE_DISK, self.image_disk, "readonly=on"),
            (DATA_DISK, self.data_disk, &data),
        ] {
            let file = file.display().to_string().replace(',', ",,");
            pairs.push(("-drive", format!("id={name},if=none,format=raw,file={file},{options}")));
            pairs.push(("-device", format!("virtio-blk-device,drive={name},serial={name}")));
        }
        let flags = ["-nodefaults", "-no-user-config", "-no-reboot"].map(str::to_string);
        flags.into_iter().chain(pairs.into_iter().flat_map(|(option, value)| [option.to_string(), value])).collect()
    }
}

/// An emulated guest reads the host's time-stamp counter. Its own calibration is wrong or hangs while the host is busy.
fn measure_tsc_khz() -> u64 {
    static KHZ: std::sync::OnceLock<u64> = std::sync::OnceLock::new();
    // Of several pairs of readings, the one that was interrupted least is taken.
    let read = || {
        let pairs = (0..16).map(|_| (crate::sys::read_tsc(), pgstead_types::Tick::now(), crate::sys::read_tsc()));
        pairs
            .min_by_key(|(before, _, after)| after.wrapping_sub(*before))
            .map(|(tsc, at, _)| (tsc, at))
            .unwrap_or_default()
    };
    *KHZ.get_or_init(|| {
        let (first, begun) = read();
        loop {
            let (last, now) = read();
            let elapsed_ns = now.since(begun).as_nanos();
            if elapsed_ns >= 10_000_000 {
                return (u128::from(last.wrapping_sub(first)) * 1_000_000 / elapsed_ns) as u64;
            }
        }
    })
}

/// QEMU's network listens with a queue of one connection. In a burst, the others would wait a second or more for their next attempt.
pub fn lengthen_listen_queues(monitor: ProcessId) -> io::Result<()> {
    let process = monitor.open()?.ok_or(io::ErrorKind::NotFound)?;
    for entry in std::fs::read_dir(format!("/proc/{}/fd", monitor.pid))?.flatten() {
        let Some(number) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
        let socket = match pidfd_getfd(&process, number, PidfdGetfdFlags::empty()) {
            Err(rustix::io::Errno::BADF) => continue,
            copied => copied?,
        };
        if rustix::net::sockopt::socket_acceptconn(&socket) == Ok(true) {
            rustix::net::listen(&socket, BACKLOG)?;
        }
    }
    Ok(())
}
