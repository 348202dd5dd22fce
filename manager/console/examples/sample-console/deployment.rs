//! An invented deployment with a week of backups and a few tokens. The console's tests use it too.

use pgstead_api::Backend;
use pgstead_api::fake::{Fake, Fleet, FleetState};
use pgstead_api::view::{ArchiveView, BackupView, RangeView};
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::backups::{ArchiveSeen, Location, Loss, LossId, LossKind, LostObject, Restorable};
use pgstead_types::record::{Drilled, Proven, Record, RepositoryRecord};
use pgstead_types::{BackupId, ClusterId, Lsn, Position, RepositoryId, Secret, Timeline, WallTime};
use std::sync::Arc;

const HOUR_MS: i64 = 3_600_000;
const REPOSITORY: &str = "offsite";

/// Every cluster has backups, except `shop-6`. In trouble, `analytics` has a gap in its WAL and was never drilled.
pub fn invent(clusters: usize, hosts: usize, state: FleetState) -> Arc<Fake> {
    let now = WallTime::now();
    let fake = Fleet { clusters, hosts, regions: if hosts < 6 { 1 } else { 3 }, state, now }.build();
    if clusters > 0 {
        add_backups(&fake, state, now);
        add_tokens(&fake, now);
    }
    fake
}

fn add_tokens(fake: &Fake, now: WallTime) {
    let before = fake.record();
    let in_days = |days: i64| WallTime(now.0 + days * 24 * HOUR_MS);
    fake.add_token("on-call", Role::Operator, Scope::Deployment, Some(in_days(60)));
    fake.add_token("grafana", Role::Viewer, Scope::Deployment, Some(in_days(9)));
    // The fake dates tokens and their events in 1970.
    let mut record = Record { tokens: fake.record().tokens.clone(), ..Record::clone(&before) };
    record.tokens.by_id.values_mut().for_each(|token| token.created_at = in_days(-30));
    fake.reset_to(&Arc::new(record));
}

fn add_backups(fake: &Fake, state: FleetState, now: WallTime) {
    let mut record = Record::clone(&fake.record());
    let repository = RepositoryRecord {
        id: RepositoryId::from_u128(1),
        name: REPOSITORY.into(),
        location: Location { url: "s3://example-backups/postgres".into(), ..Location::default() },
        key: Secret::new("invented"),
        encrypted: true,
        wrapped_key: None,
    };
    record.repositories.insert(REPOSITORY.into(), repository);
    let ago = |hours: i64| WallTime(now.0 - hours * HOUR_MS);
    let backed_up = record.clusters.values_mut().filter(|cluster| cluster.spec.name != "shop-6");
    for (index, cluster) in (0..).zip(backed_up) {
        cluster.spec.repositories.insert(REPOSITORY.into());
        let has_gap = state == FleetState::Trouble && cluster.spec.name == "analytics";
        let oldest = if index % 5 == 4 { 94 } else { 168 };
        let ranges = if has_gap { vec![(oldest, 73), (64, 0)] } else { vec![(oldest, 0)] };
        let backup = |hours: i64| BackupView {
            id: BackupId::from_u128((1000 * index + hours) as u128),
            finished_at: ago(hours).to_string(),
            took_ms: 41_000,
            member: format!("{}-1", cluster.spec.name),
            size_bytes: 48 << 30,
            read_bytes: 3 << 30,
            written_bytes: 900 << 20,
            flaw: None,
            kept: false,
        };
        let range =
            |(from, until): &(i64, i64)| RangeView { from: ago(*from).to_string(), until: ago(*until).to_string() };
        let archive = ArchiveView {
            repository: REPOSITORY.into(),
            restorable: ranges.iter().map(range).collect(),
            backups: (0..7).rev().map(|day| 24 * day + 2 + index % 3).filter(|at| *at < oldest).map(backup).collect(),
            has_gap,
            stored_bytes: (21 + 13 * (index as u64 % 7)) << 30,
            ..ArchiveView::default()
        };
        fake.state().archives.insert(cluster.id, vec![archive]);
        if let Some(observed) = &mut fake.state().observed {
            observed.archives.push(ArchiveSeen {
                cluster: cluster.id,
                epoch: cluster.epoch,
                repository: REPOSITORY.into(),
                wal_age_ms: 1200,
                restorable: ranges.last().map(|(from, _)| Restorable { from: ago(*from).into(), until: now.into() }),
                last_backup: Some(ago(2 + index % 3).into()),
            });
        }
        if !has_gap {
            let proven = Proven { at: ago(9 + 29 * index % 80), took_ms: 48_000 + 170_000 * (index as u64 % 4) };
            let drilled = Drilled { last_at: proven.at, failure: None, proven: Some(proven) };
            record.drills.entry(REPOSITORY.into()).or_default().insert(cluster.id, drilled);
        }
    }
    let losses = [(5_i64, LossKind::DropTable, "invoices"), (31, LossKind::Delete, "sessions")];
    fake.state().losses = Vec::from(losses.map(|(hours, kind, table)| Loss {
        id: LossId(Position { timeline: Timeline(1), lsn: Lsn((256 - hours as u64) << 24) }),
        cluster: ClusterId::from_u128(1),
        at: ago(hours).into(),
        xid: 90_000 - hours as u32,
        objects: vec![LostObject {
            kind,
            database: "app".into(),
            schema: Some("public".into()),
            table: Some(table.into()),
            oid: 16_400 + hours as u32,
            rows: Some(48_211),
            parents: Vec::new(),
            other_names: Vec::new(),
            part: None,
            is_made_by_run: false,
        }],
        objects_left_out: 0,
        run: None,
    }));
    fake.reset_to(&Arc::new(record));
    send_wal(fake, now);
}

/// Moves the end of every restore window to a second before `now`, as leaders that send WAL would.
pub fn send_wal(fake: &Fake, now: WallTime) {
    let mut state = fake.state();
    let archives = state.observed.iter_mut().flat_map(|observed| &mut observed.archives);
    for range in archives.filter_map(|archive| archive.restorable.as_mut()) {
        range.until = WallTime(now.0 - 1200).into();
    }
}
