//! Tests symlinks that the Postgres user puts into a member's directories. The daemon, as root, must not read, change or chown their
//! targets.

use crate::support::*;
use pgstead_types::report::{DataSeen, PostgresSeen};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

/// The content of the file that the test's symlinks point to. It has six lines so that it could pass for `postmaster.pid`, which holds the
/// listen address in line 6.
const CANARY: &str = "canary\ncanary\ncanary\ncanary\ncanary\ncanary\n";

/// Replaces `path` with a symlink to `target` while `check` runs.
async fn with_link(path: &Path, target: &Path, check: impl AsyncFnOnce()) {
    let aside = path.with_extension("aside");
    let was_there = fs::rename(path, &aside).is_ok();
    symlink(target, path).unwrap();
    check().await;
    fs::remove_file(path).unwrap();
    if was_there {
        fs::rename(aside, path).unwrap();
    }
}

#[tokio::test]
async fn root_follows_no_symlink_in_a_members_directories() {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("not run: it needs root");
    }
    let canary = tempfile::tempdir().unwrap();
    let (directory, file) = (canary.path(), canary.path().join("file"));
    fs::write(&file, CANARY).unwrap();
    fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let config = member.instance.config();
    let (run, data) = (&config.run_dir, &config.data_dir);

    // With the TLS directory replaced by a symlink, a restarted daemon still manages the member, and reports the symlink.
    for target in [directory, &file] {
        with_link(&run.join("tls"), target, async || {
            let again = member.reopened().await;
            assert!(matches!(again.instance.probe().await, PostgresSeen::Primary(_)));
            assert_eq!(again.instance.refused_links(), [run.join("tls")]);
        })
        .await;
    }
    assert!(member.instance.refused_links().is_empty());
    member.stop().await;
    member.instance.release_guard().await.unwrap();

    let start_is_refused = async |link: &Path, target: &Path| {
        with_link(link, target, async || {
            let error = member.instance.start_standby(HOLDING).await.unwrap_err();
            assert!(!format!("{error:?}").contains("canary"), "{error:?}");
            assert_eq!(member.instance.refused_links(), [link]);
        })
        .await;
    };
    start_is_refused(&run.join("guard.log"), &file).await;
    start_is_refused(&data.join("PG_VERSION"), &file).await;
    for link in [run.join("tls"), data.clone(), data.join("global"), data.join("pg_wal")] {
        start_is_refused(&link, directory).await;
    }
    with_link(&data.join("postmaster.pid"), &file, async || assert_eq!(member.instance.listen_address(), None)).await;
    with_link(data, directory, async || {
        assert!(matches!(member.instance.data_seen(None).await, DataSeen::Foreign { .. }));
    })
    .await;

    // With the symlinks removed, the member starts again.
    member.start().await;
    assert!(member.instance.refused_links().is_empty());
    assert_eq!(fs::read_dir(directory).unwrap().count(), 1);
    assert_eq!(fs::read_to_string(&file).unwrap(), CANARY);
    assert_eq!([directory, &file].map(|path| fs::metadata(path).unwrap().uid()), [0, 0]);
}
