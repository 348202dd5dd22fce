//! The settings of a fetched directory.

use super::memory::Fault;
use super::world::*;
use crate::{Progress, Unfinished, fetch, publish};
use pgstead_types::backups::Target;

#[test]
fn a_fetch_takes_the_greatest_limits_and_the_last_switches_from_the_wal_also_when_it_resumes() {
    let mut world = World::new();
    let mut manifest = world.copy().unwrap();
    let asked = [("TimeZone", "Europe/Berlin"), ("shared_buffers", "1TB"), ("a.b", "it's\n"), ("max_connections", "5")];
    manifest.spec = serde_json::json!({ "settings": std::collections::BTreeMap::from(asked) });
    publish(&world.archive, &manifest).unwrap();
    for (prepared, timestamps) in [(5, 0), (2, 1)] {
        world.log((0, 0x60), &[&[100, 8, 64, prepared, 64, 1, timestamps << 8]]);
        world.send().unwrap();
    }
    let stop = world.plan(&Target::Latest).unwrap().stop;

    let mut resumed = 0;
    for call in 0.. {
        let into = folder();
        let attempt = || fetch(&world.archive, manifest.id, stop, None, into.path(), &Progress::default());
        let (first, was_interrupted) = world.store.with_fault(Fault::Down, call, attempt);
        resumed += usize::from(Unfinished::find(into.path()).is_some());
        first.or_else(|_| attempt()).unwrap();
        let text = std::fs::read_to_string(into.path().join("postgresql.conf")).unwrap();
        for line in [
            "max_prepared_transactions = '5'",
            "track_commit_timestamp = 'on'",
            "max_connections = '100'",
            "max_replication_slots = '64'",
            "timezone = 'Europe/Berlin'",
            "a.b = 'it''s\\n'",
            "#shared_buffers = '1TB'",
        ] {
            assert!(text.lines().any(|found| found == line), "{line} is not in {text}");
        }
        if !was_interrupted {
            break;
        }
    }
    assert!(resumed > 0);
}
