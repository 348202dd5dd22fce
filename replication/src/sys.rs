//! The only unsafe code of this crate: a hook that runs between `fork` and `exec` of the postmaster, the creation of namespaces, and two
//! things that microVMs need.

use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Makes the kernel send SIGQUIT to the child when the calling thread exits. For Postgres that is an immediate shutdown, including the
/// backends. The child must therefore be spawned on a thread that lives as long as the process, such as the guard's only thread.
#[expect(unsafe_code, reason = "a hook between fork and exec has no safe form")]
pub fn quit_when_parent_dies(command: &mut Command) {
    let parent = getpid();
    let hook = move || {
        // setuid clears the parent-death signal. `Command` runs this hook after its setuid.
        set_parent_process_death_signal(Some(Signal::QUIT))?;
        // If the parent died before the signal was set up, no signal will come, so the start must fail.
        if getppid() == Some(parent) { Ok(()) } else { Err(io::Error::from(io::ErrorKind::BrokenPipe)) }
    };
    // SAFETY: the hook makes three system calls and touches neither the heap nor a lock, so it is sound in a forked child.
    unsafe {
        command.pre_exec(hook);
    }
}

/// Gives the calling thread mount and IPC namespaces of its own.
#[expect(unsafe_code, reason = "rustix marks all of `unshare` as unsafe, because of its flag for file descriptors")]
pub fn unshare_mounts_and_ipc() -> io::Result<()> {
    use rustix::thread::{UnshareFlags, unshare_unsafe};
    // SAFETY: without `UnshareFlags::FILES`, all threads keep one table of file descriptors.
    Ok(unsafe { unshare_unsafe(UnshareFlags::NEWNS | UnshareFlags::NEWIPC) }?)
}

/// Reads the processor's time-stamp counter. 0 on a processor that runs no microVMs.
#[cfg_attr(target_arch = "x86_64", expect(unsafe_code, reason = "the instruction has no safe form"))]
pub fn read_tsc() -> u64 {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: every x86-64 processor has the instruction, and it touches no memory.
    return unsafe { std::arch::x86_64::_rdtsc() };
    #[cfg(not(target_arch = "x86_64"))]
    0
}

/// Grows the mounted ext4 that `directory` is on to this number of blocks.
#[expect(unsafe_code, reason = "rustix has no safe form of this ioctl")]
pub fn resize_ext4(directory: impl AsFd, blocks: u64) -> io::Result<()> {
    use rustix::ioctl::{Opcode, Setter, ioctl, opcode};
    const EXT4_IOC_RESIZE_FS: Opcode = opcode::write::<u64>(b'f', 16);
    // SAFETY: this opcode only reads the `u64` that it is given.
    Ok(unsafe { ioctl(directory, Setter::<EXT4_IOC_RESIZE_FS, u64>::new(blocks)) }?)
}
