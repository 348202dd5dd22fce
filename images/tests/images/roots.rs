//! Unpacking ordinary and hostile layers, looking into a root, and removing roots.

use crate::support::{assert_fails, node, noise, tar};
use pgstead_images::{Digest, Progress, Store, list_in_root, postgres_directories, read_in_root, resolve_in_root};
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use tar::{EntryType, Header};

#[test]
fn hostile_names_are_refused_and_leave_nothing() {
    let node = node();
    fs::write(node.path("canary"), "alive").unwrap();
    let (outside, canary) = (node.path("").display().to_string(), node.path("canary").display().to_string());
    let deep = (0..4).fold(tar().symlink("0", "."), |tar, n| {
        let below = format!("{n}/{}", "d/".repeat(40));
        tar.file(&format!("{below}f"), "").symlink(&format!("{}", n + 1), &below)
    });
    for (layer, expected) in [
        (tar().file("../../../canary", "dead"), "LeavesRoot"),
        (tar().hard_link("a", "../../../canary"), "LeavesRoot"),
        (tar().hard_link("a", &canary), "MissingLinkTarget"),
        (tar().symlink("out", &outside).hard_link("a", "out/canary"), "MissingLinkTarget"),
        (tar().file(".wh...", ""), "InvalidWhiteout"),
        (tar().file("a/.wh.", ""), "InvalidWhiteout"),
        (tar().symlink("a", "a").file("a/b", ""), "symbolic links"),
        (tar().entry(EntryType::GNULongName, "x", "", 0, &[b'a'; 5000]).file("a", ""), "InvalidName"),
        (tar().entry(EntryType::XHeader, "x", "", 0, &vec![b'a'; 2 << 20]).file("a", ""), "1 MiB of headers"),
        (deep, "InvalidName"),
    ] {
        assert_fails(node.unpack(&[layer.end()]), expected);
    }
    assert_eq!(fs::read(&canary).unwrap(), b"alive");
    assert_eq!((node.count("roots"), node.count("tmp")), (0, 0));
}

#[test]
fn writes_and_whiteouts_through_links_stay_inside_the_root() {
    let node = node();
    fs::write(node.path("canary"), "alive").unwrap();
    let canary = node.path("canary").display().to_string();
    let lower = tar().symlink("top", "/").symlink("up", "../../..").symlink("direct", &canary).symlink("peek", &canary);
    let upper = tar().file("up/.wh.canary", "").file(&format!("top{canary}"), "1").file("up/canary", "2");
    let root = node.unpack(&[lower.end(), upper.file("direct", "3").file("/absolute", "4").end()]).unwrap();
    assert_eq!(fs::read(&canary).unwrap(), b"alive");
    for (path, data) in [("peek", "1"), ("canary", "2"), ("direct", "3"), ("../../absolute", "4")] {
        assert_eq!(read_in_root(&root, path, 9).unwrap(), data.as_bytes());
    }
    assert_eq!(resolve_in_root(&root, "top/up/direct").unwrap(), Path::new("/direct"));
    assert_fails(read_in_root(&root, "direct", 0), "FileTooLarge");
    assert_fails(read_in_root(&root, "top", 9), "not a regular file");
}

#[test]
fn devices_owners_and_special_bits_are_dropped() {
    let node = node();
    let layer = tar()
        .entry(EntryType::Char, "device", "", 0o666, b"")
        .hard_link("same-device", "device")
        .entry(EntryType::Fifo, "pipe", "", 0o666, b"")
        .entry(EntryType::Regular, "su", "", 0o6700, b"x")
        .entry(EntryType::Regular, "open", "", 0o622, b"x")
        .entry(EntryType::Directory, "private", "", 0o3700, b"");
    let root = node.unpack(&[layer.end()]).unwrap();
    assert_eq!(list_in_root(&root, "/").unwrap(), ["open", "private", "su"]);
    let found = |name: &str| fs::metadata(root.join(name)).unwrap();
    assert_eq!(
        ["su", "open", "private", ".", "../.."].map(|name| found(name).mode() & 0o7777),
        [0o755, 0o644, 0o755, 0o755, 0o700]
    );
    assert_eq!(found("su").uid(), found("../..").uid());
}

#[test]
fn a_sparse_file_counts_with_its_holes() {
    let sparse = |bytes: u64| {
        let mut header = Header::new_gnu();
        header.set_path("sparse").unwrap();
        header.set_entry_type(EntryType::GNUSparse);
        header.set_size(0);
        let gnu = header.as_gnu_mut().unwrap();
        gnu.set_real_size(bytes);
        gnu.sparse[0].set_offset(bytes);
        gnu.sparse[0].set_length(0);
        header.set_cksum();
        header.as_bytes().to_vec()
    };
    let node = node();
    assert_eq!(fs::read(node.unpack(&[sparse(4096)]).unwrap().join("sparse")).unwrap(), [0; 4096]);
    assert_fails(node.unpack(&[sparse(1 << 30)]), "SparseBomb");
    assert_fails(node.unpack(&[sparse(17 << 30)]), "TooManyBytes");
}

#[test]
fn whiteouts_hide_lower_layers_only() {
    let node = node();
    let lower = tar().file("gone/a/b", "").file("opaque/old", "").file("opaque/sub/old", "").file("one", "old");
    let upper =
        tar().file(".wh.gone", "").file("opaque/sub/new", "").file("opaque/.wh..wh..opq", "").file("opaque/late", "");
    let upper = upper.file("one", "new").file(".wh.one", "").file("absent/.wh.x", "");
    let root = node.unpack(&[lower.hard_link("two", "one").end(), upper.end()]).unwrap();
    assert_eq!(list_in_root(&root, "/").unwrap(), ["one", "opaque", "two"]);
    assert_eq!(list_in_root(&root, "opaque").unwrap(), ["late", "sub"]);
    assert_eq!(list_in_root(&root, "opaque/sub").unwrap(), ["new"]);
    assert_eq!(["one", "two"].map(|name| fs::read(root.join(name)).unwrap()), [b"new", b"old"]);
}

#[test]
fn postgres_is_found_on_the_path_first_and_wrappers_are_skipped() {
    let node = node();
    let real =
        ["usr/lib/postgresql/9.6/bin", "usr/lib/postgresql/17/bin", "usr/pgsql-16/bin", "usr/local/bin", "opt/pg"];
    let layer = real.iter().fold(tar().symlink("lib", "usr/lib").program("lib/pg_wrapper"), |tar, directory| {
        tar.program(&format!("{directory}/postgres")).program(&format!("{directory}/initdb"))
    });
    let layer = ["postgres", "initdb"].iter().fold(layer, |tar, name| {
        tar.symlink(&format!("usr/bin/{name}"), "/lib/pg_wrapper")
            .symlink(&format!("links/{name}"), &format!("../opt/pg/{name}"))
    });
    let root = node.unpack(&[layer.end()]).unwrap();
    let found = postgres_directories(&root, &[("PATH".into(), "/usr/bin:/links:/opt/pg:/missing".into())]);
    assert_eq!(found, [4, 1, 0, 2, 3].map(|index| Path::new("/").join(real[index])));
}

#[test]
fn concurrent_calls_unpack_once_and_a_cancel_or_damage_leaves_no_root() {
    let node = node();
    let layer = node.add(&tar().file("a", noise(1, 1 << 16)).end());
    let ensure =
        |name: &[u8], progress: &Progress| node.store.ensure_root(Digest::of(name), &[layer.diff_id], progress);
    let progress = Progress::new();
    std::thread::scope(|scope| (0..4).for_each(|_| drop(scope.spawn(|| ensure(b"a", &progress).unwrap()))));
    assert_eq!((progress.done_bytes(), progress.total_bytes()), (layer.bytes, layer.bytes));
    progress.cancel();
    assert_fails(ensure(b"b", &progress), "Cancelled");
    node.damage(layer.diff_id);
    assert_fails(ensure(b"c", &Progress::new()), "DamagedLayer");
    assert_eq!((node.store.roots(), node.count("layers")), (vec![Digest::of(b"a")], 0));
}

#[test]
fn retain_removes_other_images_unless_the_store_is_held() {
    let node = node();
    node.store.retain(&[]).unwrap();
    assert!(!node.path("store").exists());
    let tars = ["kept", "other"].map(|name| tar().file(name, "x").end());
    tars.iter().for_each(|tar| drop(node.unpack(std::slice::from_ref(tar)).unwrap()));
    let kept = Digest::of(&tars[0]);
    let hold = node.store.hold();
    assert!(node.store.retain(&[]).unwrap().was_held);
    drop(hold);
    let freed = node.store.retain(&[(kept, vec![kept])]).unwrap();
    assert_eq!((freed.roots, freed.layers, node.store.roots(), node.count("tmp")), (1, 1, vec![kept], 0));

    fs::create_dir_all(node.path("store/tmp/0/half")).unwrap();
    assert!(Store::open(&node.path("store")).unwrap().has_layer(kept));
    assert_eq!(node.count("tmp"), 0);
}
