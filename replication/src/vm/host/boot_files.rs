//! Makes the read-only files that guests boot from: the initramfs with pgstead and the kernel's modules, and a disk for each image.
//! They are in a directory of root's, and the node's members share them.

use super::monitor;
use crate::instance::InstanceError;
use crate::postgres_programs::PostgresPrograms;
use crate::run::Run;
use crate::user::RunAs;
use crate::vm::wire::{GUEST_BINARY, GUEST_MODULES, failed};
use crate::vm_config::{Accel, VmHost};
use pgstead_types::Bytes;
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, BufWriter, Read, Write};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A module without a file is taken to be built in. ext4 asks for `crc32c` only when it mounts, so its dependencies do not name it.
const MODULES: [&str; 7] =
    ["virtio_mmio", "virtio_blk", "virtio_net", "virtio_rng", "crc32c_generic", "ext4", "overlay"];
const IMAGE_SUFFIX: &str = ".ext4";
const MKFS_TIME_MAX: Duration = Duration::from_secs(600);

/// Held while a file is made. It has the initramfs files that this process has written; an older one has another pgstead.
static WRITTEN: tokio::sync::Mutex<BTreeSet<PathBuf>> = tokio::sync::Mutex::const_new(BTreeSet::new());

/// Says why this host cannot run microVMs. `user` runs the monitor once, in its container.
pub async fn check_host(host: &VmHost, user: RunAs) -> Result<(), String> {
    if !cfg!(target_arch = "x86_64") {
        return Err("microVMs need an x86-64 host".to_string());
    }
    check_kernel(&host.kernel).and_then(|()| check_modules(&host.modules)).map_err(|why| {
        format!("{why}; name a kernel for the guests with `kernel` and `modules` under [vm] in node.toml")
    })?;
    if host.accel == Accel::Kvm {
        crate::proc::check_kvm().map_err(|why| format!("[vm] accel is kvm, but {why}"))?;
        let opened = File::options().read(true).write(true).open("/dev/kvm");
        opened.map_err(|error| format!("[vm] accel is kvm, and /dev/kvm cannot be opened: {error}"))?;
    }
    let programs = PostgresPrograms::new(Path::new("/"), Some(user)).inside(Some(host.container.clone()));
    for (tool, option, package) in [(monitor::PROGRAM, "--version", "qemu-system-x86"), ("mke2fs", "-V", "e2fsprogs")] {
        let ran = programs.query_tool(Path::new(tool), option).await;
        ran.map_err(|error| format!("{tool} does not run ({error}); install the package {package}"))?;
    }
    Ok(())
}

fn check_kernel(path: &Path) -> Result<(), String> {
    let (kernel, mut start) = (path.display(), [0; 0x206]);
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut start, 0).and(file.metadata()));
    let found = read.map_err(|error| format!("the kernel {kernel} cannot be read: {error}"))?;
    // A bzImage has the magic number of the x86 boot protocol.
    match start.starts_with(b"\x7fELF") || start.ends_with(b"HdrS") {
        false => Err(format!("{kernel} is no Linux kernel for x86-64")),
        true if found.permissions().mode() & 0o004 == 0 => Err(format!("not every user can read the kernel {kernel}")),
        true => Ok(()),
    }
}

fn check_modules(directory: &Path) -> Result<(), String> {
    let (read, shown) = (|name| fs::read_to_string(directory.join(name)), directory.display());
    let listed = read("modules.dep").map_err(|error| format!("{shown}/modules.dep cannot be read: {error}"))?;
    let listed = (listed + &read("modules.builtin").unwrap_or_default()).replace('-', "_");
    let needed = ["virtio_mmio", "virtio_blk", "virtio_net", "ext4", "overlay"];
    let missing = needed.into_iter().find(|name| !listed.contains(&format!("/{name}.ko")));
    missing.map_or(Ok(()), |name| Err(format!("neither modules.dep nor modules.builtin in {shown} has {name}")))
}

/// Removes the disks of images for which `is_used` refuses the name of the root directory. A running guest keeps its disk open.
pub fn remove_unused_roots(directory: &Path, is_used: impl Fn(&str) -> bool) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(directory) else { return Ok(()) };
    for entry in entries.flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.split_once(IMAGE_SUFFIX).is_some_and(|(root, _)| !is_used(root)) {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

pub fn read_hosts_and_resolver() -> [String; 2] {
    ["/etc/hosts", "/etc/resolv.conf"].map(|file| fs::read_to_string(file).unwrap_or_default())
}

pub async fn ensure_initramfs(host: &VmHost) -> Result<(PathBuf, Bytes), InstanceError> {
    let (path, mut written) = (host.directory.join("initramfs"), WRITTEN.lock().await);
    if !written.contains(&path) {
        // The file of a running program stays readable there after an upgrade has replaced it.
        let binary = format!("/proc/{}/exe", std::process::id());
        let listed = Run::new(Path::new("ldd"), [binary.clone()]).output().await?.stdout;
        let (host, target) = (host.clone(), path.clone());
        let write = move || {
            let libraries = listed.split_whitespace().filter(|word| word.starts_with('/'));
            let unfinished = begin_file(&target)?;
            write_initramfs(&unfinished, Path::new(&binary), libraries, &find_modules(&host.modules)?)?;
            finish_file(&unfinished, &target)
        };
        tokio::task::spawn_blocking(write).await.map_err(failed)?.map_err(InstanceError::file("write", &path))?;
        written.insert(path.clone());
    }
    let size = Bytes(path.metadata().map_err(InstanceError::file("read", &path))?.len());
    Ok((path, size))
}

/// `root` is an unpacked image, whose directory is named by its digest.
pub async fn ensure_image_disk(host: &VmHost, root: &Path) -> Result<PathBuf, InstanceError> {
    let path = host.directory.join(format!("{}{IMAGE_SUFFIX}", root.file_name().unwrap_or_default().display()));
    if path.is_file() {
        return Ok(path);
    }
    let _one_at_a_time = WRITTEN.lock().await;
    if !path.is_file() {
        let (from, target) = (root.to_path_buf(), path.clone());
        let begin = tokio::task::spawn_blocking(move || io::Result::Ok((measure(&from)?, begin_file(&target)?)));
        let ((files, bytes), unfinished) = begin.await.map_err(failed)?.map_err(InstanceError::file("pack", root))?;
        let size = format!("{}k", (bytes + bytes / 8 + files * 8192 + (16 << 20)) >> 10);
        let options = format!("-q -t ext4 -b 4096 -O ^has_journal -m 0 -N {} -d", files + 1024);
        let paths = [root, &unfinished].map(|path| path.display().to_string());
        let arguments = options.split(' ').map(str::to_string).chain(paths).chain([size]);
        Run::new(Path::new("mke2fs"), arguments).deadline(MKFS_TIME_MAX).output().await?;
        let target = path.clone();
        let finish = tokio::task::spawn_blocking(move || finish_file(&unfinished, &target));
        finish.await.map_err(failed)?.map_err(InstanceError::file("write", &path))?;
    }
    Ok(path)
}

fn begin_file(target: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(target.parent().unwrap_or(target))?;
    let unfinished = target.with_added_extension("new");
    crate::atomic_files::remove(&unfinished)?;
    File::create(&unfinished).map(|_| unfinished)
}

fn finish_file(unfinished: &Path, target: &Path) -> io::Result<()> {
    fs::set_permissions(unfinished, Permissions::from_mode(0o644))?;
    File::open(unfinished)?.sync_all()?;
    fs::rename(unfinished, target)
}

/// The number of names below `root`, and the bytes of their files.
fn measure(root: &Path) -> io::Result<(u64, u64)> {
    let (mut queue, mut files, mut bytes) = (vec![root.to_path_buf()], 0, 0);
    while let Some(directory) = queue.pop() {
        for entry in fs::read_dir(directory)? {
            let (entry, found) = entry.and_then(|entry| entry.metadata().map(|found| (entry, found)))?;
            (files, bytes) = (files + 1, bytes + found.len());
            queue.extend(found.is_dir().then(|| entry.path()));
        }
    }
    Ok((files, bytes))
}

fn find_modules(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let listed = fs::read_to_string(directory.join("modules.dep"))?;
    Ok(calc_load_order(&listed).into_iter().map(|file| directory.join(file)).collect())
}

/// A line of `modules.dep` names a module's file, and then all that it needs. The last of those is loaded first.
fn calc_load_order(listed: &str) -> Vec<&str> {
    let name_of = |file: &str| Some(file.rsplit('/').next()?.split_once(".ko")?.0.replace('-', "_"));
    let mut order = Vec::new();
    for wanted in MODULES {
        let mut lines = listed.lines().filter_map(|line| line.split_once(':'));
        let Some((file, needed)) = lines.find(|(file, _)| name_of(file).as_deref() == Some(wanted)) else { continue };
        for file in needed.split_whitespace().rev().chain([file]) {
            if !order.contains(&file) {
                order.push(file);
            }
        }
    }
    order
}

/// Writes a cpio archive in the format `newc`, which the kernel's "initramfs buffer format" describes.
fn write_initramfs<'a>(
    target: &Path,
    binary: &Path,
    libraries: impl Iterator<Item = &'a str>,
    modules: &[PathBuf],
) -> io::Result<()> {
    let mut files = vec![(PathBuf::from(GUEST_BINARY), binary.to_path_buf())];
    files.extend(libraries.map(|library| (library.into(), library.into())));
    files.extend(modules.iter().enumerate().map(|(number, file)| {
        (format!("{GUEST_MODULES}/{number:02}-{}", file.file_name().unwrap_or_default().display()).into(), file.clone())
    }));
    let directories: BTreeSet<&Path> = files.iter().flat_map(|(path, _)| path.ancestors().skip(1)).collect();
    let mut archive = BufWriter::new(File::create(target)?);
    let mut add = |name: &Path, mode: u64, size: u64, content: &mut dyn Read| {
        let name = name.to_string_lossy();
        let name = name.trim_start_matches('/');
        let fields = [0, mode, 0, 0, 1, 0, size, 0, 0, 0, 0, name.len() as u64 + 1, 0];
        let header = format!("070701{}{name}\0", fields.map(|field| format!("{field:08x}")).concat());
        let padding = |bytes: u64| vec![0; (bytes.next_multiple_of(4) - bytes) as usize];
        archive.write_all(&[header.as_bytes(), &padding(header.len() as u64)].concat())?;
        if io::copy(&mut content.take(size), &mut archive)? != size {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        archive.write_all(&padding(size))
    };
    for directory in directories.into_iter().filter(|directory| directory.parent().is_some()) {
        add(directory, 0o040_755, 0, &mut io::empty())?;
    }
    for (number, (path, source)) in files.iter().enumerate() {
        let mut file =
            File::open(source).map_err(|error| io::Error::other(format!("{}: {error}", source.display())))?;
        let size = if number == 0 { calc_loaded_bytes(&file)? } else { file.metadata()?.len() };
        add(path, 0o100_755, size, &mut file)?;
    }
    add(Path::new("TRAILER!!!"), 0, 0, &mut io::empty())?;
    archive.flush()
}

/// The part of a 64-bit ELF file that its program headers name. Symbols and debug data follow it, and would only fill the guest's memory.
fn calc_loaded_bytes(file: &File) -> io::Result<u64> {
    let number = |offset: u64, length: usize| {
        let mut bytes = [0; 8];
        file.read_exact_at(&mut bytes[..length], offset).map(|()| u64::from_le_bytes(bytes))
    };
    let (table, entry_bytes, entries) = (number(32, 8)?, number(54, 2)?, number(56, 2)?);
    let mut headers = (0..entries).map(|index| table + index * entry_bytes);
    headers.try_fold(0, |end: u64, header| Ok(end.max(number(header + 8, 8)? + number(header + 32, 8)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modules_follow_what_they_need_and_built_in_ones_are_left_out() {
        let listed = "kernel/fs/ext4/ext4.ko.xz: kernel/lib/crc16.ko.xz kernel/fs/jbd2.ko.xz\n\
                      kernel/hw_random/virtio-rng.ko: kernel/virtio.ko\n\
                      kernel/virtio_blk.ko: kernel/virtio_ring.ko kernel/virtio.ko\n\
                      kernel/fs/xfs.ko:\n";
        let names: Vec<&str> = calc_load_order(listed).iter().filter_map(|file| file.rsplit('/').next()).collect();
        let expected = "virtio.ko virtio_ring.ko virtio_blk.ko virtio-rng.ko jbd2.ko.xz crc16.ko.xz ext4.ko.xz";
        assert_eq!(names.join(" "), expected);
    }

    #[test]
    fn a_file_that_is_no_kernel_and_missing_drivers_are_named() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str, content: &[u8]| fs::write(directory.path().join(name), content).unwrap();
        file("kernel", &[7; 4096]);
        assert!(check_kernel(&directory.path().join("kernel")).unwrap_err().contains("no Linux kernel"));
        file("modules.dep", b"a/virtio_mmio.ko.xz:\na/virtio_blk.ko:\na/virtio_net.ko:\na/overlay.ko:\n");
        assert!(check_modules(directory.path()).unwrap_err().ends_with("has ext4"));
        file("modules.builtin", b"kernel/fs/ext4/ext4.ko\n");
        assert_eq!(check_modules(directory.path()), Ok(()));
    }

    #[test]
    fn only_the_disks_of_unused_images_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["initramfs", "a.ext4", "b.ext4", "b.ext4.new"] {
            fs::write(directory.path().join(name), "").unwrap();
        }
        remove_unused_roots(directory.path(), |root| root == "a").unwrap();
        let left: BTreeSet<_> = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["a.ext4".into(), "initramfs".into()].into());
    }
}
