//! Boots the image from `scripts/vm-root.sh` in QEMU, with the caller's programs and empty disks, and reads its serial console.
//! QEMU uses software emulation, so it needs only processor time from the host.

use anyhow::{Context, bail, ensure};
use pgstead_types::Tick;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tempfile::TempDir;

/// The prefix of the guest's last console line. The exit status of the guest's command follows it.
const VERDICT: &str = "vm: exit status ";
/// The room in the payload for a directory, such as an installation of Postgres. The image is a sparse file.
const DIRECTORY_BYTES_MAX: u64 = 1 << 30;
const MEMORY_MB: u32 = 2048;
/// The kernel command line. Address randomisation is off, because QEMU translates code again for each new address. That makes many short
/// programs six times faster. The other options disable security hardening, which makes emulated context switches slow.
const KERNEL: &str = "quiet panic=-1 norandmaps nokaslr mitigations=off pti=off init_on_alloc=0 audit=0 nowatchdog";

/// The emulated hardware, and the image that was made for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hardware {
    /// The part of `scripts/setup.sh` that makes the image.
    setup: &'static str,
    /// The image's directory below `target`.
    image: &'static str,
    qemu: &'static str,
    board: &'static str,
    /// A CPU model without wide vector registers, which QEMU emulates slowly, and with AES instructions, which QEMU runs fast.
    model: &'static str,
    console: &'static str,
}

impl Hardware {
    pub const X86_64: Self = Self {
        setup: "vm",
        image: "vm-root",
        qemu: "qemu-system-x86_64",
        board: "q35",
        model: "Westmere",
        console: "ttyS0",
    };
    pub const ARM64: Self = Self {
        setup: "vm-arm64",
        image: "vm-root-arm64",
        qemu: "qemu-system-aarch64",
        board: "virt",
        model: "neoverse-n1",
        console: "ttyAMA0",
    };

    /// Returns the directory in which `scripts/vm-root.sh` has built the kernel and the root image.
    fn root(self) -> anyhow::Result<PathBuf> {
        let (root, part) = (Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target").join(self.image), self.setup);
        ensure!(root.join("made").exists(), "there is no machine at {}; run scripts/setup.sh {part}", root.display());
        Ok(root)
    }
}

/// What moves the guest's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clock {
    /// The host's time. The guest seems as slow as the emulation is, and slower still on a busy host.
    Host,
    /// Each instruction takes a nanosecond, so a slow host does not make the guest's computing seem slow. Idle time and waits for disks
    /// still follow the host, and so does the limit of the whole run. QEMU then runs all processors in one thread.
    Instructions,
}

/// The configuration of one virtual machine.
#[derive(Clone, Debug)]
pub struct Boot<'a> {
    pub hardware: Hardware,
    /// Files and directories to copy into the guest's `/payload`, each with its name there and its path on the host.
    pub programs: &'a [(&'a str, &'a Path)],
    /// The shell command that the guest runs.
    pub run: &'a str,
    /// The number of virtual CPUs. With more than one, each is a fifth slower, but the guest's programs run in parallel.
    pub processors: u8,
    pub clock: Clock,
    /// The number of empty disks, which the guest sees as `/dev/vdc`, `/dev/vdd` and so on.
    pub disks: usize,
    pub disk_bytes: u64,
    /// The virtual machine is killed after this time.
    pub limit: Duration,
}

/// The console output of a virtual machine, and whether its command succeeded.
#[derive(Debug)]
pub struct Verdict {
    pub said: Vec<String>,
    pub succeeded: bool,
}

/// Boots a virtual machine, passes each console line to `on_line`, and waits until the guest's command ends.
pub fn run(boot: &Boot<'_>, mut on_line: impl FnMut(&str)) -> anyhow::Result<Verdict> {
    let Hardware { setup, qemu: program, board, model, console, .. } = boot.hardware;
    let root = boot.hardware.root()?;
    let dir = TempDir::new().context("cannot make a folder for the machine")?;
    let payload = make_payload(dir.path(), boot)?;
    let mut args = match boot.clock {
        Clock::Host => vec!["-accel", "tcg,thread=multi,tb-size=512"],
        Clock::Instructions => vec!["-accel", "tcg,thread=single,tb-size=512", "-icount", "shift=0"],
    };
    args.extend(["-M", board, "-cpu", model, "-nodefaults"]);
    args.extend(["-no-user-config", "-nographic", "-no-reboot", "-serial", "stdio", "-append"]);
    let kernel = format!("console={console} {KERNEL}");
    args.push(&kernel);
    let memory = format!("{MEMORY_MB}");
    let processors = format!("{}", boot.processors);
    args.extend(["-m", &memory, "-smp", &processors]);
    let mut qemu = command(program);
    qemu.args(args).arg("-kernel").arg(root.join("kernel")).arg("-initrd").arg(root.join("first.img"));
    let drive = |path: &Path, more: &str| format!("file={},format=raw,if=virtio{more}", path.display());
    qemu.arg("-drive").arg(drive(&root.join("root.img"), ",snapshot=on"));
    qemu.arg("-drive").arg(drive(&payload, ",readonly=on"));
    for number in 0..boot.disks {
        let path = dir.path().join(format!("disk-{number}"));
        let file = File::create(&path).context("cannot make a disk")?;
        file.set_len(boot.disk_bytes).context("cannot make a disk")?;
        // `cache=unsafe`: the disk is discarded with the virtual machine, so syncing it to the host's disk gains nothing.
        qemu.arg("-drive").arg(drive(&path, ",cache=unsafe,discard=unmap"));
    }
    let child = qemu.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn();
    let mut child = Ended(child.with_context(|| format!("cannot start {program}; run scripts/setup.sh {setup}"))?);
    let stdout = child.0.stdout.take().context("its output was asked for")?;
    let (lines, console) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines() {
            let Ok(line) = line else { return };
            if lines.send(line).is_err() {
                return;
            }
        }
    });
    let begun = Tick::now();
    let mut said = Vec::new();
    let mut dir = Some(dir);
    loop {
        let left = boot.limit.saturating_sub(Tick::now().since(begun));
        match console.recv_timeout(left) {
            Ok(line) => {
                // QEMU has opened its disk images by now. Delete them, so that an interrupted run leaves no files behind.
                dir.take();
                let line = plain(&line);
                on_line(&line);
                if let Some(status) = line.strip_prefix(VERDICT) {
                    return Ok(Verdict { succeeded: status.trim() == "0", said });
                }
                said.push(line);
            }
            Err(std::sync::mpsc::RecvTimeoutError::Timeout) => {
                bail!("the machine was not done after {:?}; it said last:\n{}", boot.limit, last(&said))
            }
            Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => {
                bail!("the machine ended without a verdict; it said last:\n{}", last(&said))
            }
        }
    }
}

/// A QEMU process that is killed when this value is dropped.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // Ignore errors, because QEMU may have exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn make_payload(dir: &Path, boot: &Boot<'_>) -> anyhow::Result<PathBuf> {
    let files = dir.join("payload");
    fs::create_dir(&files).context("cannot make the payload's folder")?;
    let mut bytes = 0;
    for (name, program) in boot.programs {
        let to = files.join(name);
        if program.is_dir() {
            run_here(command("cp").arg("-a").arg(program).arg(&to))?;
            bytes += DIRECTORY_BYTES_MAX;
            continue;
        }
        fs::copy(program, &to).with_context(|| format!("cannot copy {}", program.display()))?;
        // Strip debug symbols. They are most of a debug build, and the guest reads programs from a slow emulated disk.
        // The host's `strip` reads no program for arm64, and that one is an optimised build.
        if boot.hardware == Hardware::X86_64 && fs::read(&to).is_ok_and(|bytes| bytes.starts_with(b"\x7fELF")) {
            run_here(command("strip").arg("--strip-debug").arg(&to))?;
        }
        fs::set_permissions(&to, fs::Permissions::from_mode(0o755)).context("cannot set a mode")?;
        bytes += fs::metadata(&to).context("cannot look at a copy")?.len();
    }
    let start = files.join("start");
    fs::write(&start, format!("#!/bin/bash\n{}\n", boot.run)).context("cannot write the start")?;
    fs::set_permissions(&start, fs::Permissions::from_mode(0o755)).context("cannot set a mode")?;
    let image = dir.join("payload.img");
    let size = format!("{}M", bytes / 1_000_000 + 16);
    let mut make = command("mke2fs");
    make.args(["-q", "-t", "ext4", "-O", "^has_journal", "-d"]).arg(&files).arg(&image).arg(size);
    run_here(&mut make)?;
    Ok(image)
}

fn run_here(command: &mut Command) -> anyhow::Result<()> {
    let output = command.output().with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

#[expect(
    clippy::disallowed_methods,
    reason = "the machine and the programs that make its disks are no part of the product"
)]
fn command(program: &str) -> Command {
    let mut command = Command::new(program);
    command.env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin");
    command
}

/// Removes the terminal control sequences that the firmware prints.
fn plain(line: &str) -> String {
    let mut out = String::new();
    let mut rest = line.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\u{1b}' => match rest.next() {
                Some('[') => while rest.next().is_some_and(|c| !c.is_ascii_alphabetic()) {},
                _ => continue,
            },
            c if c.is_control() && c != '\t' => {}
            c => out.push(c),
        }
    }
    out
}

fn last(said: &[String]) -> String {
    said[said.len().saturating_sub(30)..].join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_sequences_are_removed() {
        assert_eq!(plain("\u{1b}c\u{1b}[?7l\u{1b}[2Jok\r"), "ok");
    }
}
