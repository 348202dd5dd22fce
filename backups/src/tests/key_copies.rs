//! `FORMAT` and its copy are damaged or lost, in a real directory.

use super::world::*;
use crate::{Catalog, Error, Repository, repair};
use pgstead_types::ClusterId;
use pgstead_types::backups::RecoveryKey;
use pgstead_types::record::RepositoryRecord;
use std::fs;
use std::path::Path;
use tempfile::TempDir;

const BOTH: [&str; 2] = ["FORMAT", "FORMAT.copy"];
const WRONG_KEY: RecoveryKey = RecoveryKey([8; 20]);

/// A repository with one cluster.
fn created(recovery: Option<&RecoveryKey>) -> (TempDir, RepositoryRecord) {
    let (place, mut world) = (folder(), World::new());
    Repository::ensure(&at(place.path()), recovery).unwrap();
    let record = Repository::unlock("near", &at(place.path()), recovery).unwrap();
    world.archive = Repository::open(&record).unwrap().archive(ClusterId::from_u128(1));
    world.archive.note_name("app").unwrap();
    world.send().unwrap();
    (place, record)
}

fn damage_key(path: &Path) {
    let mut text = fs::read_to_string(path).unwrap();
    let at = text.find("\"key\":\"").unwrap() + 10;
    text.replace_range(at..=at, if &text[at..=at] == "A" { "B" } else { "A" });
    fs::write(path, text).unwrap();
}

fn unlock(record: &RepositoryRecord, recovery: Option<&RecoveryKey>) -> Result<RepositoryRecord, String> {
    Repository::unlock("near", &record.location, recovery).map_err(|error| error.to_string())
}

#[test]
fn any_wrong_byte_in_one_object_is_reported_and_the_other_object_opens_the_repository() {
    for recovery in [Some(&KEY), None] {
        let (place, record) = created(recovery);
        let archive = Repository::open(&record).unwrap().archive(ClusterId::from_u128(1));
        for name in BOTH {
            let (path, right) = (place.path().join(name), fs::read(place.path().join(name)).unwrap());
            let text = String::from_utf8(right.clone()).unwrap();
            // No reader uses the name of the format, and an object without a checksum is valid.
            let spans =
                ["pgstead-backup", "checksum"].map(|word| text.find(word).map(|at| at..at + word.len()).unwrap());
            for at in (0..right.len()).filter(|at| !spans.iter().any(|span| span.contains(at))) {
                let mut bytes = right.clone();
                bytes[at] ^= 2;
                fs::write(&path, bytes).unwrap();
                assert_eq!(unlock(&record, recovery).as_ref(), Ok(&record), "{name} at {at}");
                assert_eq!(archive.repository.damaged_format().unwrap(), [name], "{name} at {at}");
            }
            assert_eq!(Catalog::read(&archive).unwrap().damaged(), [name]);
            assert!(Repository::check(&record).unwrap_err().to_string().contains("repository repair near"));
            assert_eq!(repair(&record, None).unwrap().written, [name]);
            assert_eq!(fs::read(&path).unwrap(), right);
        }
    }
}

#[test]
fn damage_to_both_is_told_from_a_wrong_key_and_repaired_from_the_record() {
    let (place, record) = created(Some(&KEY));
    assert!(unlock(&record, Some(&WRONG_KEY)).unwrap_err().ends_with("created with"));
    let harms: [fn(&Path); 2] = [damage_key, |path| fs::remove_file(path).unwrap()];
    for harm in harms {
        BOTH.iter().for_each(|name| harm(&place.path().join(name)));
        assert!(unlock(&record, Some(&KEY)).unwrap_err().contains("missing or damaged"));
        assert!(repair(&record, Some(&WRONG_KEY)).unwrap_err().to_string().contains("does not open"));
        assert_eq!(repair(&record, None).unwrap().written, BOTH);
        assert_eq!(unlock(&record, Some(&KEY)).as_ref(), Ok(&record));
    }
}

#[test]
fn a_repair_writes_nothing_into_an_empty_place_or_another_repository() {
    let ((_place, record), (other, _), empty) = (created(Some(&KEY)), created(Some(&KEY)), folder());
    let repair_at = |path: &Path| repair(&RepositoryRecord { location: at(path), ..record.clone() }, None);
    assert!(matches!(
        (repair_at(empty.path()), repair_at(other.path())),
        (Err(Error::NotTheOne), Err(Error::NotTheOne))
    ));
    BOTH.iter().for_each(|name| fs::remove_file(other.path().join(name)).unwrap());
    assert!(matches!(repair_at(other.path()), Err(Error::NotTheOne)));
    assert!(!other.path().join("FORMAT").exists() && !empty.path().join("FORMAT").exists());
}

#[test]
fn a_repository_of_version_0_2_gets_a_copy_and_only_its_recovery_key_vouches_for_it() {
    let (place, checked) = created(Some(&KEY));
    let (old, [format, copy]) =
        (RepositoryRecord { wrapped_key: None, ..checked.clone() }, BOTH.map(|name| place.path().join(name)));
    let mut json: serde_json::Value = serde_json::from_slice(&fs::read(&format).unwrap()).unwrap();
    json.as_object_mut().unwrap().remove("checksum");
    fs::write(&format, json.to_string()).unwrap();
    fs::remove_file(&copy).unwrap();

    Repository::check(&old).unwrap();
    Repository::open(&old).unwrap().archive(ClusterId::from_u128(1)).ensure_format_copy().unwrap();
    damage_key(&format);
    assert!(Repository::check(&old).is_err());
    assert!(repair(&old, None).unwrap_err().to_string().contains("--recovery-key-file"));
    assert!(repair(&old, Some(&WRONG_KEY)).unwrap_err().to_string().contains("either"));
    assert_eq!(repair(&old, Some(&KEY)).unwrap().record, checked);

    [format, copy].iter().for_each(|path| fs::remove_file(path).unwrap());
    assert!(repair(&old, Some(&KEY)).unwrap().has_new_recovery_key);
    assert_eq!(unlock(&old, Some(&KEY)).unwrap().key, checked.key);
}
