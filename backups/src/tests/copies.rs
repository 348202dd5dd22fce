//! What a base backup stores, leaves out and refuses.

use super::world::*;
use crate::base::copy::check_index_size;
use crate::base_format::pages::PAGE;
use crate::seal::PLAIN_BYTES_MAX;
use crate::{Error, publish};
use pgstead_types::Bytes;
use pgstead_types::backups::Target;

#[test]
fn every_increment_restores_whatever_happened_to_the_file() {
    let (mut world, mut random, mut bytes) = (World::new(), Random(0), table(300, 0));
    for round in 1..30 {
        let pages = if random.below(8) == 0 { random.below(300) } else { bytes.len() / PAGE };
        bytes.truncate(pages.min(bytes.len() / PAGE) * PAGE);
        bytes.extend(vec![0; pages * PAGE - bytes.len() + random.below(2) * PAGE / 2]);
        for _ in 0..pages.min(12) {
            let block = random.below(pages);
            bytes[block * PAGE..][..PAGE].copy_from_slice(&page(block, round));
        }
        world.write(TABLE, &bytes);
        world.backup().unwrap();
    }
    assert_eq!(world.catalog().good().count(), 29);
    world.catalog().good().for_each(|backup| assert_eq!(world.stop(Target::Backup(backup.id)), backup.end.lsn));
}

#[test]
fn an_increment_and_a_resumed_backup_write_only_what_the_repository_lacks() {
    let (mut world, mut bytes) = (World::new(), table(300, 0));
    world.write(TABLE, &bytes);
    let interrupted = world.copy().unwrap().contents.written.0;
    assert!(world.catalog().backups.is_empty());
    assert!(world.backup().unwrap().contents.written.0 < interrupted / 100);
    bytes[..PAGE].copy_from_slice(&page(0, 1));
    world.write(TABLE, &bytes);
    assert!(world.backup().unwrap().contents.written.0 < interrupted / 50);
    assert_eq!(world.stop(Target::Latest), world.end());
}

#[test]
fn a_flipped_bit_on_the_disk_fails_the_backup() {
    let (mut world, mut bytes) = (World::new(), table(3, 0));
    world.backup().unwrap();
    bytes[2 * PAGE + 5000] ^= 1;
    world.write(TABLE, &bytes);
    assert!(matches!(world.backup(), Err(Error::Corrupt { block: 2, .. })));
    assert_eq!(world.catalog().backups.len(), 1);
}

#[test]
fn a_torn_page_of_the_visibility_map_is_stored_as_zeros() {
    let (mut world, map, mut bytes) = (World::new(), "base/5/16384_vm", table(2, 0));
    bytes[24] ^= 1;
    world.write(map, &bytes);
    assert_eq!(world.backup().unwrap().contents.torn_map.as_deref(), Some(map));
    let (_, into) = world.restore(&Target::Latest).unwrap();
    assert!(std::fs::read(into.path().join(map)).unwrap() == [vec![0; PAGE], page(1, 0)].concat());
    world.write(map, &table(2, 0));
    assert_eq!(world.backup().unwrap().contents.torn_map, None);
}

#[test]
fn a_backup_whose_index_would_not_open_is_not_published() {
    assert!(check_index_size(Bytes(PLAIN_BYTES_MAX + 1)).unwrap_err().to_string().contains("--full"));
    let mut world = World::new();
    let manifest = world.copy().unwrap();
    let pack = world.archive.path(&manifest.contents.index.pack.name());
    world.store.objects.lock().unwrap().get_mut(&pack).unwrap()[20] ^= 1;
    assert!(matches!(publish(&world.archive, &manifest), Err(Error::Damaged { .. })));
    assert!(world.catalog().backups.is_empty());
}

#[test]
fn only_what_recovery_discards_is_left_out_and_a_tablespace_is_refused() {
    let mut world = World::new();
    let kept = ["base/5/7_init", "base/5/70", "base/6/7", "pg_xact/0000", "t1_notes"];
    let left_out = [
        "base/5/7",
        "base/5/7.1",
        "base/5/7_vm",
        "base/5/t3_9",
        "base/pgsql_tmp/x",
        "pg_replslot/s/state",
        "standby.signal",
    ];
    kept.iter().chain(&left_out).for_each(|name| world.write(name, b""));
    world.backup().unwrap();
    let (_, into) = world.restore(&Target::Latest).unwrap();
    assert_eq!(
        kept.into_iter().chain(left_out).filter(|name| into.path().join(name).exists()).collect::<Vec<_>>(),
        kept
    );
    assert!(into.path().join("pg_replslot").is_dir());
    std::os::unix::fs::symlink(into.path(), world.path("base/9")).unwrap();
    assert!(world.backup().unwrap_err().to_string().contains("no tablespaces"));
}
