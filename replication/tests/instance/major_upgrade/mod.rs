//! Tests the conversion of members' data to a newer major version, with Postgres in pinned minor versions.

mod logical;
mod obstacles;
mod standbys;

use crate::support::*;
use pgstead_replication::InstanceConfig;
use pgstead_replication::instance::{NewVersion, UpgradeError};
use pgstead_types::report::CleanStop;
use std::path::Path;
use tokio_postgres::{Client, SimpleQueryMessage};

fn pinned(version: &str) -> NewVersion {
    let target = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target").canonicalize().unwrap();
    let bin_dir = target.join("postgres").join(version).join("bin");
    assert!(bin_dir.exists(), "{} is missing; run scripts/pinned-postgres.sh {version}", bin_dir.display());
    NewVersion { bin_dir, major: version[..2].parse().unwrap(), image: None }
}

/// Gives a member without data this version, and `wal_level = logical`.
fn on_version(member: Member, version: &str) -> Member {
    let (NewVersion { bin_dir, major, .. }, held) = (pinned(version), (*member.instance.config()).clone());
    member.instance.set_config(InstanceConfig { bin_dir, major, logical_replication: true, ..held });
    member
}

async fn seal(leader: &Member) -> CleanStop {
    leader.stop().await;
    leader.instance.clean_stop().await.unwrap()
}

/// Starts converted data, and promotes it with `standbys` as its sync set.
async fn lead_upgraded(head: &Member, standbys: &[&Member]) {
    head.start().await;
    head.lead(5, 2, standbys, u8::from(!standbys.is_empty())).await;
}

/// The sorted rows of a query.
async fn rows(client: &Client, query: &str) -> Vec<String> {
    let text = |message| match message {
        SimpleQueryMessage::Row(row) => Some(format!("{:?}", (0..row.len()).map(|at| row.get(at)).collect::<Vec<_>>())),
        _ => None,
    };
    let mut rows: Vec<String> = client.simple_query(query).await.unwrap().into_iter().filter_map(text).collect();
    rows.sort();
    rows
}

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T, UpgradeError>, expected: &[&str]) {
    let Err(error @ UpgradeError::Obstacles(_)) = result else { panic!("expected obstacles, got {result:?}") };
    println!("{error}");
    for words in expected {
        assert!(error.to_string().contains(words), "{words:?} is not in: {error}");
    }
}
