//! The parts of a throwaway deployment that only a cluster in containers needs: its image, and OS users for each node.

use crate::command;
use crate::drill::parts::{Action, Drill};
use anyhow::Context;
use pgstead_types::spec::{ClusterSpec, Runtime};
use std::path::Path;

/// The name of the image, unless the drill's spec has one.
const IMAGE: &str = "drill";
/// With the highest pid, the last id is still below the default `uid_range` of an installed pgstead.
const FIRST_UID: u32 = 1_400_000_000;
/// Each restore and each upgrade takes another user or two.
const UIDS_PER_NODE: u32 = 100;

/// Applies `--runtime` and `--image-file` to the drill's spec.
pub fn choose(spec: &mut ClusterSpec, runtime: Option<Runtime>, archive: Option<&Path>) -> Result<(), String> {
    spec.runtime = runtime.or(spec.runtime);
    match (archive, &spec.image) {
        (Some(archive), _) if !archive.is_file() => {
            return Err(format!("--image-file {} is no file; expected an OCI archive", archive.display()));
        }
        (Some(_), None) => spec.image = Some(IMAGE.into()),
        (None, Some(image)) => {
            return Err(format!("the cluster runs from image {image}; name its archive with --image-file"));
        }
        _ => {}
    }
    spec.check().map_err(|error| error.to_string())
}

/// Why QEMU will emulate the processors of a throwaway cluster's microVMs, if it will.
pub fn why_emulated(spec: &ClusterSpec) -> Option<String> {
    spec.is_in_vm().then(pgstead_proc::check_kvm)?.err()
}

/// Why this machine cannot run the drill's containers.
pub fn unsupported(drill: &Drill) -> Option<String> {
    let why = match () {
        () if !drill.spec.is_isolated() => return None,
        () if drill.is_harsh() => "its faults need members that run as plain processes",
        () if drill.spec.image.is_some() && drill.has(|action| action == Action::Upgrade) => {
            "an upgrade needs a second image, and a drill takes only one"
        }
        () if drill.spec.is_in_vm() && drill.has(|action| action == Action::Import) => {
            "an import does not work in the runtime vm"
        }
        () if drill.spec.is_in_vm() && command::output(&["qemu-system-x86_64", "--version"]).is_err() => {
            "the runtime vm needs QEMU; install the package qemu-system-x86"
        }
        () if command::output(&["unshare", "--mount", "--ipc", "true"]).is_err() => {
            "the runtimes container and vm need root; use sudo, or a privileged container"
        }
        () if command::output(&["nft", "-v"]).is_err() => "it needs the program nft; install the package nftables",
        () => return None,
    };
    Some(why.into())
}

/// All nodes share the kernel, so each needs its own users. No other node has a keeper with this pid.
pub fn uid_range(keeper: u32) -> String {
    let first = FIRST_UID + keeper * UIDS_PER_NODE;
    format!("{first}-{}", first + UIDS_PER_NODE - 1)
}

pub async fn add_image(binary: &str, profile: &str, name: &str, archive: &Path) -> anyhow::Result<()> {
    let file = format!("--file={}", archive.to_str().context("the path of --image-file is not UTF-8")?);
    let words = [binary, "image", "add", name, &file, "--profile", profile].map(String::from);
    let add = move || command::output(&words.each_ref().map(String::as_str));
    tokio::task::spawn_blocking(add).await?.map(drop).context("the image cannot be added")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_needs_its_archive_and_a_container() {
        let archive = tempfile::NamedTempFile::new().unwrap();
        let mut spec = ClusterSpec::named("app");
        choose(&mut spec, None, Some(archive.path())).unwrap();
        assert!(spec.is_isolated());
        assert!(choose(&mut spec, None, None).unwrap_err().contains("--image-file"));
        assert!(choose(&mut spec, None, Some(Path::new("/"))).unwrap_err().contains("no file"));
        assert!(choose(&mut spec, Some(Runtime::Process), Some(archive.path())).is_err());
    }
}
