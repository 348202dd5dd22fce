//! `pgstead psql --superuser`: finds the socket of a member on this host. The profile may be a copy and does not name the node's
//! directory, so the run directory is taken from the arguments of the member's guard.

use crate::args::PsqlArgs;
use crate::exit::{Exit, Failure};
use pgstead_api::view::{ClusterView, MemberView, Role};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

/// The variables with which psql logs in as `postgres`, on the leader or with `--read-only` on a standby.
pub(super) fn environment(args: &PsqlArgs, cluster: &ClusterView) -> Result<Vec<(&'static str, OsString)>, Failure> {
    let has_standby = cluster.members.iter().any(|member| member.role == Role::Standby);
    let wanted =
        if args.read_only && (cluster.members.len() > 1 || has_standby) { Role::Standby } else { Role::Leader };
    let members: Vec<&MemberView> = cluster.members.iter().filter(|member| member.role == wanted).collect();
    if members.is_empty() {
        return Err(Failure::new(
            Exit::Refused,
            format!("{} has no leader now; try again when it has one", cluster.name),
        ));
    }
    let (directories, port) = (run_directories(), cluster.ports.postgres);
    let here = |member: &&MemberView| {
        let mut own = directories.iter().filter(|directory| directory.ends_with(member.id.short()));
        own.find_map(|directory| with_trusted_socket(directory, port))
    };
    let Some(directory) = members.iter().find_map(here) else {
        let places: Vec<String> =
            members.iter().map(|member| format!("{} ({})", member.node.name, member.name)).collect();
        let text = format!(
            "the superuser logs in only through a running member's socket; run this command as {} on {}",
            if cluster.spec.is_isolated() { "root" } else { "root or as Postgres' user" },
            places.join(" or ")
        );
        return Err(Failure::new(Exit::Refused, text));
    };
    Ok(vec![
        ("PGHOST", directory.into()),
        ("PGPORT", port.to_string().into()),
        ("PGUSER", "postgres".into()),
        ("PGDATABASE", args.database.as_ref().unwrap_or(&cluster.spec.database).into()),
    ])
}

/// The values of `--run-dir` of all processes on this host.
fn run_directories() -> Vec<PathBuf> {
    let of_process = |process: fs::DirEntry| {
        let line = fs::read(process.path().join("cmdline")).ok()?;
        let directory = line.split(|byte| *byte == 0).skip_while(|word| *word != b"--run-dir").nth(1)?;
        Some(PathBuf::from(OsStr::from_bytes(directory)))
    };
    fs::read_dir("/proc").into_iter().flatten().flatten().filter_map(of_process).collect()
}

/// Any user can start a process with such arguments. So only root or this user may be able to create a directory in that place.
fn with_trusted_socket(directory: &Path, port: u16) -> Option<PathBuf> {
    let resolved = directory.canonicalize().ok().filter(|resolved| resolved.file_name() == directory.file_name())?;
    let parent = fs::metadata(resolved.parent()?).ok()?;
    let is_trusted = [0, rustix::process::geteuid().as_raw()].contains(&parent.uid()) && parent.mode() & 0o022 == 0;
    let socket = fs::symlink_metadata(resolved.join(format!(".s.PGSQL.{port}"))).ok()?;
    (is_trusted && socket.file_type().is_socket()).then_some(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_socket_in_a_place_that_anybody_can_fill_is_not_used() {
        let run = tempfile::tempdir().unwrap();
        let member = run.path().join("0a1b2c3d");
        fs::create_dir(&member).unwrap();
        let _listener = std::os::unix::net::UnixListener::bind(member.join(".s.PGSQL.6402")).unwrap();
        fs::set_permissions(run.path(), fs::Permissions::from_mode(0o711)).unwrap();
        assert!(with_trusted_socket(&member, 6402).is_some());
        assert!(with_trusted_socket(&member, 6405).is_none());
        fs::set_permissions(run.path(), fs::Permissions::from_mode(0o1777)).unwrap();
        assert!(with_trusted_socket(&member, 6402).is_none());
    }
}
