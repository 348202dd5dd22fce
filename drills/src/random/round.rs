//! One round of a random drill, as the text of a drill file. It depends only on the seed and on its number, so any round can run alone.

use super::dice::Dice;
use super::kinds::{Kind, Table};
use crate::drill::check::{check_drill, check_throwaway};
use crate::drill::file;
use crate::drill::parts::{Drill, Mistake};
use crate::measure::{Amount, Limit, Measure};
use clap::ValueEnum;
use std::collections::BTreeMap;

/// All rounds share one cluster, so they have the same settings.
const SETTING: &str = r#"give_up_after = "10s"

[cluster.settings]
# Postgres would otherwise end a reader that blocks replay after 30 s.
max_standby_streaming_delay = "10min"
# Pages reach the disk early, as in a large database. A standby then has much to replay before it is consistent.
shared_buffers = "16MB"
# Copies of a member stay small.
wal_keep_size = "128MB"

[load]
warm_up = "1s"
"#;

/// Twice the time that pgstead takes for a leader that answers nothing.
const OUTAGE_MS: u64 = 20_000;
/// A standby with a stalled disk needs about ten flushes to confirm a new leader, and only then is the old leader rewound. pgstead waits for
/// that on purpose: the other way is a full copy, which takes far longer for a large database.
const OUTAGE_BESIDE_STALLED_DISK_MS: u64 = 45_000;
/// A probe must fail, and its report must arrive.
const FALSE_HEALTHY_MS: u64 = 12_000;
/// A member may have to be copied twice, and the second copy waits for a minute.
const RECOVERY_MS: u64 = 90_000;

pub struct Round {
    pub kind: Kind,
    pub name: String,
    pub text: String,
}

impl Round {
    /// `number` counts from 1. `expected` replaces the usual expectations.
    pub fn draw(seed: u64, number: u32, expected: &[Limit]) -> Self {
        let kind = kind(seed, number);
        let tables = kind.draw(&mut Dice::new([seed, 1, number.into()]));
        let faults: String = tables.iter().map(|table| format!("\n{}", table.0)).collect();
        let is_beside_stalled_disk = kind == Kind::TwoAtOnce && tables.iter().any(Table::stalls_disk);
        let outage_ms = if is_beside_stalled_disk { OUTAGE_BESIDE_STALLED_DISK_MS } else { OUTAGE_MS };
        let usual =
            [(Measure::Outage, outage_ms), (Measure::FalseHealthy, FALSE_HEALTHY_MS), (Measure::Recovery, RECOVERY_MS)];
        let mut limits = BTreeMap::from(usual.map(|(measure, ms)| (measure, Amount::Ms(ms))));
        if kind == Kind::CatalogLock {
            // The standbys have the same lock, so a failover only harms.
            limits.insert(Measure::LeaderChanges, Amount::Count(0));
        }
        limits.extend(expected.iter().map(|limit| (limit.measure, limit.most)));
        let line = |(measure, most): (&Measure, &Amount)| match most {
            Amount::Ms(ms) if ms % 1000 == 0 => format!("{} = \"{}s\"\n", measure.key(), ms / 1000),
            Amount::Ms(ms) => format!("{} = \"{ms}ms\"\n", measure.key()),
            Amount::Count(count) => format!("{} = {count}\n", measure.key()),
        };
        let limits: String = limits.iter().map(line).collect();
        let text =
            format!("description = \"Round {number} of seed {seed}: {kind}.\"\n{SETTING}{faults}\n[expect]\n{limits}");
        Self { kind, name: format!("seed-{seed}-round-{number}"), text }
    }

    /// Read and checked like any other drill file.
    pub fn drill(&self) -> Result<Drill, Mistake> {
        let drill = file::parse(&self.name, &self.text)?;
        check_drill(&drill).and_then(|()| check_throwaway(&drill)).map(|()| drill)
    }
}

/// A drill that is never run. Its cluster and its nodes suit every round that needs no more than this.
pub fn stage(needs: Needs) -> Drill {
    let faults: &[&str] = match needs {
        Needs::Root => &["cut-off", "hang-disk"],
        Needs::Nothing => &["refuse-logins"],
    };
    let faults: String = faults.iter().map(|action| format!("[[fault]]\ndo = \"{action}\"\n")).collect();
    file::parse("random", &format!("{SETTING}{faults}")).expect("the unit tests parse it")
}

#[derive(Clone, Copy)]
pub enum Needs {
    /// With nftables and strace.
    Root,
    Nothing,
}

/// The kinds are dealt like a deck of cards, so that a short run meets them all.
fn kind(seed: u64, number: u32) -> Kind {
    let mut deck = deck();
    let (dealt, size) = (u64::from(number.saturating_sub(1)), deck.len() as u64);
    Dice::new([seed, 0, dealt / size]).shuffle(&mut deck);
    deck[(dealt % size) as usize]
}

pub fn deck() -> Vec<Kind> {
    Kind::value_variants().iter().flat_map(|kind| std::iter::repeat_n(*kind, kind.weight())).collect()
}
