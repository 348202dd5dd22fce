//! Says whether a microVM's monitor may use KVM. It runs as its cluster's user, with the device's group unless that is root's.

use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The error says why the monitor could not open `/dev/kvm`. An attempt by the daemon would prove nothing, because it is root.
pub fn check_kvm() -> Result<(), String> {
    let device = Path::new("/dev/kvm").metadata().map_err(|error| format!("/dev/kvm cannot be used: {error}"))?;
    check_access(device.mode(), device.gid())
}

fn check_access(mode: u32, gid: u32) -> Result<(), String> {
    let needed = if gid == 0 { 0o006 } else { 0o060 };
    if mode & needed == needed {
        return Ok(());
    }
    Err(format!(
        "/dev/kvm has mode {:04o} and group {gid}; expected mode 0660 and a group other than root's, such as kvm. \
         Run `chgrp kvm /dev/kvm && chmod 0660 /dev/kvm`, keep that in a rule of udev, and restart pgstead",
        mode & 0o7777
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_that_only_root_can_open_is_no_kvm() {
        for (mode, gid) in [(0o20600, 0), (0o20660, 0), (0o20600, 104), (0o20640, 104), (0o20606, 104)] {
            assert!(check_access(mode, gid).unwrap_err().contains(&format!("and group {gid}; expected mode 0660")));
        }
        for (mode, gid) in [(0o20660, 104), (0o20666, 104), (0o20666, 0)] {
            assert_eq!(check_access(mode, gid), Ok(()));
        }
    }
}
