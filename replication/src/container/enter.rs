//! Moves the calling process into a container, and takes every privilege from it.

use super::description::Confinement;
use super::root_directory::{self, EnterError, cannot};
use crate::{run, sys};
use rustix::process::{Gid, Uid};
use rustix::thread::{self, CapabilitySet, CapabilitySets};
use std::ffi::OsString;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::ExitCode;

/// The process must be root, and have only one thread. After an error it must exit.
pub fn enter(description: &str) -> Result<Confinement, EnterError> {
    let confinement: Confinement = serde_json::from_str(description).map_err(cannot("read the description"))?;
    let (uid, gid) = (Uid::from_raw(confinement.user.uid), Gid::from_raw(confinement.user.gid));
    if uid.is_root() || gid.is_root() {
        return Err(cannot("choose the user")(std::io::Error::other("nothing in a container runs as root")));
    }
    sys::unshare_mounts_and_ipc().map_err(cannot("create namespaces, which needs root with CAP_SYS_ADMIN"))?;
    root_directory::build_and_enter(&confinement)?;
    let switching = format!("become user {}, which the node's uid_range gives it", confinement.user.uid);
    let kvm = confinement
        .container
        .has_kvm
        .then(|| pgstead_nofollow::metadata("/dev/kvm"))
        .transpose()
        .map_err(cannot("use /dev/kvm"))?;
    let groups = Vec::from_iter(kvm.map(|device| Gid::from_raw(device.gid())).filter(|group| !group.is_root()));
    thread::set_thread_groups(&groups)
        .and_then(|()| thread::set_thread_res_gid(gid, gid, gid))
        .and_then(|()| thread::set_thread_res_uid(uid, uid, uid))
        .map_err(cannot(&switching))?;
    // The change of user keeps inheritable capabilities, and all others too if the daemon was started with secure bits.
    let none = CapabilitySet::empty();
    thread::set_capabilities(None, CapabilitySets { effective: none, permitted: none, inheritable: none })
        .and_then(|()| thread::set_no_new_privs(true))
        .map_err(cannot("give up its privileges"))?;
    let directory = confinement.working_directory.as_deref().unwrap_or(Path::new("/"));
    std::env::set_current_dir(directory).map_err(cannot("enter the working directory"))?;
    Ok(confinement)
}

/// Implements `pgstead enter <description> <program> <arguments>`.
pub fn enter_main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let (description, program) = (arguments.next().unwrap_or_default(), arguments.next().unwrap_or_default());
    let error = match enter(&description.to_string_lossy()) {
        Ok(confinement) => {
            let error = run::replace_process(&program, arguments, &confinement.variables());
            cannot(&format!("run {}", program.display()))(error)
        }
        Err(error) => error,
    };
    eprintln!("pgstead: {error}");
    ExitCode::FAILURE
}
