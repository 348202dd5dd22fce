//! Every operation against links in another user's directory. Only root can make such a directory.

use crate as fs;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

const OTHER_USER: u32 = 54_321;

/// `canary/file` belongs to root. `volume/data` and `volume/wal` belong to the other user.
struct Host {
    top: tempfile::TempDir,
}

impl Host {
    fn new() -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            eprintln!("not run: it needs root");
            return None;
        }
        let host = Self { top: tempfile::tempdir().unwrap() };
        std::fs::create_dir_all(host.at("canary/directory")).unwrap();
        std::fs::write(host.at("canary/file"), "canary").unwrap();
        for directory in ["volume/data", "volume/data/base", "volume/wal"] {
            std::fs::create_dir_all(host.at(directory)).unwrap();
            chown(host.at(directory), Some(OTHER_USER), Some(OTHER_USER)).unwrap();
        }
        Some(host)
    }
    fn at(&self, path: &str) -> PathBuf {
        self.top.path().join(path)
    }
    fn assert_canary_untouched(&self) {
        assert_eq!(std::fs::read_to_string(self.at("canary/file")).unwrap(), "canary");
        assert_eq!(std::fs::read_dir(self.at("canary")).unwrap().count(), 2);
        for path in ["canary", "canary/file", "canary/directory"] {
            assert_eq!(std::fs::metadata(self.at(path)).unwrap().uid(), 0, "{path}");
        }
    }
}

/// The operations that act on a file's contents or owner.
fn use_file(file: &Path, owned: &fs::Metadata) -> Vec<io::Result<()>> {
    vec![
        fs::open(file).map(drop),
        fs::open_to_write(file).map(drop),
        fs::open_to_append(file).map(drop),
        fs::read(file).map(drop),
        fs::read_to_string(file).map(drop),
        fs::write(file, "changed"),
        fs::set_owner_and_mode(file, owned),
        fs::Socket::find(file).map(drop),
    ]
}

#[track_caller]
fn assert_all_refused(results: Vec<io::Result<()>>) {
    for (index, result) in results.into_iter().enumerate() {
        assert!(result.as_ref().is_err_and(fs::is_refusal), "operation {index}: {result:?}");
    }
}

#[test]
fn no_operation_passes_through_a_link_at_any_depth() {
    let Some(host) = Host::new() else { return };
    let owned = fs::metadata(host.at("volume/data")).unwrap();
    let own_file = host.at("volume/data/own");
    std::fs::write(&own_file, "own").unwrap();
    for name in ["volume/data/tls", "volume/data/base/5", "volume/data/pg_wal"] {
        let link = host.at(name);
        symlink(host.at("canary"), &link).unwrap();
        let (file, new) = (link.join("file"), link.join("new"));
        assert_all_refused(use_file(&file, &owned));
        assert_all_refused(vec![
            fs::open_dir(&link).map(drop),
            fs::read_dir(&link).map(drop),
            fs::metadata(&link).map(drop),
            fs::statvfs(&link).map(drop),
            fs::set_owner_and_mode(&link, &owned),
            fs::symlink_metadata(&file).map(drop),
            fs::read_link(&file).map(drop),
            fs::create_new(&new).map(drop),
            fs::create_dir(&new),
            fs::symlink("anywhere", &new),
            fs::hard_link(&file, host.at("volume/data/new")),
            fs::hard_link(&own_file, &new),
            fs::rename(&file, &own_file),
            fs::rename(&own_file, &file),
            fs::exchange(&own_file, &file),
            fs::remove_file(&file),
            fs::remove_dir_all(link.join("directory")),
        ]);
        assert!(!fs::exists(&file) && !fs::is_dir(&link));
        assert_eq!(fs::refused_below(&host.at("volume")), std::slice::from_ref(&link));
        fs::remove_dir_all(&link).unwrap();
        assert!(fs::refused_below(&host.at("volume")).is_empty());
        host.assert_canary_untouched();
    }
}

#[test]
fn a_file_that_is_a_symbolic_or_hard_link_is_not_opened() {
    let Some(host) = Host::new() else { return };
    let owned = fs::metadata(host.at("volume/data")).unwrap();
    let (symbolic, hard) = (host.at("volume/data/symbolic"), host.at("volume/data/hard"));
    symlink(host.at("canary/file"), &symbolic).unwrap();
    std::fs::hard_link(host.at("canary/file"), &hard).unwrap();
    assert_all_refused(use_file(&symbolic, &owned));
    assert_all_refused(use_file(&hard, &owned));
    assert_eq!(fs::refused_below(&host.at("volume")), [hard, symbolic]);
    host.assert_canary_untouched();
}

#[test]
fn pg_wal_leads_to_a_directory_of_the_same_owner_and_no_further() {
    let Some(host) = Host::new() else { return };
    let pg_wal = host.at("volume/data/pg_wal");
    for target in [PathBuf::from("../wal"), host.at("volume/wal")] {
        symlink(target, &pg_wal).unwrap();
        fs::write(pg_wal.join("segment"), "wal").unwrap();
        assert_eq!(std::fs::read_to_string(host.at("volume/wal/segment")).unwrap(), "wal");
        assert_eq!(fs::read_dir(&pg_wal).unwrap().next().unwrap().unwrap().path(), pg_wal.join("segment"));
        fs::remove_file(&pg_wal).unwrap();
    }
    symlink("../wal", &pg_wal).unwrap();
    symlink(host.at("canary"), host.at("volume/wal/archive_status")).unwrap();
    assert_all_refused(vec![fs::read(pg_wal.join("archive_status/file")).map(drop)]);
    fs::remove_file(&pg_wal).unwrap();
    symlink("pg_wal", &pg_wal).unwrap();
    assert!(fs::open_dir(&pg_wal).is_err(), "a circle of links ends");
}

#[test]
fn links_in_the_administrators_paths_are_followed() {
    let Some(host) = Host::new() else { return };
    symlink("volume", host.at("pool")).unwrap();
    fs::write(host.at("pool/data/file"), "text").unwrap();
    assert_eq!(fs::resolve_trusted(&host.at("pool/data")), host.at("pool/data"));
    // A configured path may lead through a home directory.
    symlink(host.at("canary"), host.at("volume/data/disk")).unwrap();
    let resolved = fs::resolve_trusted(&host.at("volume/data/disk/new/pool"));
    assert_eq!(resolved, host.at("canary").canonicalize().unwrap().join("new/pool"));
}

#[test]
fn a_copy_gets_no_set_user_id_bit() {
    let top = tempfile::tempdir().unwrap();
    let (original, copy) = (top.path().join("original"), top.path().join("copy"));
    fs::create_new(&original).unwrap().set_permissions(fs::Permissions::from_mode(0o6750)).unwrap();
    fs::create_new(&copy).unwrap();
    fs::set_owner_and_mode(&copy, &fs::metadata(&original).unwrap()).unwrap();
    assert_eq!(fs::metadata(&copy).unwrap().mode() & 0o7777, 0o750);
}

#[test]
fn a_socket_is_reached_by_its_descriptor() {
    let top = tempfile::tempdir().unwrap();
    let _listener = UnixListener::bind(top.path().join("socket")).unwrap();
    let socket = fs::Socket::find(top.path().join("socket")).unwrap();
    UnixStream::connect(socket.address()).unwrap();
}
