//! The kinds of rounds, and the faults that each one draws.
//!
//! A round damages the files of one member at most. The leader's host stays away from such a member only if pgstead can know of the damage.
//! So every round can be survived without a loss.

use super::dice::Dice;
use crate::drill::parts::Action;
use crate::drill::signals::{Process, SIGNALS};
use clap::ValueEnum;
use serde::Serialize;
use std::fmt;
use std::ops::RangeInclusive;

const LEADER: &str = "leader";
const STANDBYS: [&str; 2] = ["standby", "other-standby"];
/// Operators and service managers send these, so they get half of the draws.
const USUAL_SIGNALS: [&str; 6] = ["TERM", "INT", "QUIT", "KILL", "STOP", "HUP"];

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Crash,
    AllHosts,
    FrozenHost,
    CutLine,
    Signal,
    SlowDisk,
    HungDisk,
    FailingDisk,
    RefusedLogins,
    CatalogLock,
    BlockedReplay,
    SlowReplay,
    LargeTransaction,
    DamagedWal,
    DamagedBacklog,
    LostWal,
    OlderDisk,
    Switchover,
    TwoAtOnce,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

const STALLING_DELAY: &str = "2s";

/// One `[[fault]]`, as text.
pub struct Table(pub String);

impl Table {
    fn of(action: Action) -> Self {
        Self(format!("[[fault]]\ndo = \"{action}\"\n"))
    }
    fn bare(self, key: &str, value: impl fmt::Display) -> Self {
        Self(format!("{}{key} = {value}\n", self.0))
    }
    fn with(self, key: &str, text: impl fmt::Display) -> Self {
        self.bare(key, format!("\"{text}\""))
    }
    fn on(self, target: &str) -> Self {
        self.with("on", target)
    }
    fn lasting(self, dice: &mut Dice, seconds: RangeInclusive<u64>) -> Self {
        self.with("for", format!("{}s", dice.within(seconds)))
    }
    fn after(self, seconds: u64) -> Self {
        self.with("after", format!("{seconds}s"))
    }
    pub fn stalls_disk(&self) -> bool {
        self.0.contains(&format!("delay = \"{STALLING_DELAY}\""))
    }
}

impl Kind {
    /// How often it comes in one pass through all kinds. The kinds with the most variants come more often.
    pub fn weight(self) -> usize {
        match self {
            Self::Signal => 4,
            Self::TwoAtOnce => 3,
            _ => 1,
        }
    }

    pub(super) fn draw(self, dice: &mut Dice) -> Vec<Table> {
        let standby = dice.pick(&STANDBYS);
        let member = dice.pick(&[LEADER, LEADER, standby]);
        match self {
            Self::AllHosts => vec![kill(dice, "all")],
            Self::Switchover => vec![Table::of(Action::Switchover)],
            // It lasts longer than pgstead waits for a leader that answers nothing.
            Self::CatalogLock => {
                let catalog = dice.pick(&["pg_authid", "pg_authid", "pg_database"]);
                vec![
                    Table::of(Action::LockCatalog)
                        .with("catalog", catalog)
                        .bare("reindex", !dice.one_in(3))
                        .lasting(dice, 18..=22),
                ]
            }
            Self::BlockedReplay => {
                let both = format!("{STANDBYS:?}");
                let reader = Table::of(Action::BlockReplay).with("as", dice.pick(&["owner", "superuser"]));
                let reader = if dice.one_in(3) { reader.on(standby) } else { reader.bare("on", both) };
                vec![reader, lose_leader(dice).after(1)]
            }
            Self::SlowReplay => {
                // It ends after the leader's host is back: no commit is confirmed before a second member has replayed.
                let slow = Table::of(Action::SlowReplay).on(standby).with("delay", "20ms").lasting(dice, 4..=4);
                vec![slow, large_transaction(dice).after(0), kill(dice, LEADER).after(1)]
            }
            Self::LargeTransaction => {
                let end = if dice.one_in(2) { kill(dice, "all") } else { lose_leader(dice) };
                vec![large_transaction(dice), end.after(0)]
            }
            // The damaged member's recovery ends first if much WAL follows the damage.
            Self::DamagedWal if !dice.one_in(4) => {
                vec![
                    large_transaction(dice),
                    kill(dice, "all").after(1),
                    Table::of(Action::DamageWal).on(member).after(0),
                ]
            }
            Self::DamagedWal => vec![Table::of(Action::DamageWal).on(member), crash(dice, member).after(0)],
            Self::DamagedBacklog => vec![
                Table::of(Action::BlockReplay).on(standby).lasting(dice, 7..=7),
                Table::of(Action::DamageWal).on(standby).after(2),
                Table::of(Action::KillHost).on(LEADER).lasting(dice, 4..=6).after(0),
            ],
            Self::LostWal | Self::OlderDisk => {
                let action = if self == Self::LostWal { Action::LoseWal } else { Action::OlderDisk };
                let down = dice.pick(&[member, "all"]);
                vec![kill(dice, down), Table::of(action).on(member).after(0)]
            }
            Self::TwoAtOnce => {
                // The standby's fault comes first, so that both find the members in the roles that they are meant for.
                let kinds = [
                    Self::Crash,
                    Self::FrozenHost,
                    Self::CutLine,
                    Self::Signal,
                    Self::SlowDisk,
                    Self::HungDisk,
                    Self::FailingDisk,
                    Self::RefusedLogins,
                ];
                let first = dice.pick(&kinds).on_one_member(dice, standby);
                let second = dice.pick(&kinds).on_one_member(dice, LEADER);
                vec![first, second.after(dice.within(0..=2))]
            }
            single => vec![single.on_one_member(dice, member)],
        }
    }

    fn on_one_member(self, dice: &mut Dice, member: &str) -> Table {
        let disk = |dice: &mut Dice, action| Table::of(action).bare("whole_host", dice.one_in(2));
        let table = match self {
            Self::FrozenHost => Table::of(Action::FreezeHost),
            Self::CutLine => Table::of(dice.pick(&[Action::CutOff, Action::CutInbound, Action::CutOutbound])),
            Self::Signal => {
                let own: &[Process] = if member == LEADER { &Process::OF_LEADER } else { &Process::OF_STANDBY };
                let process = dice.pick(&[&Process::EVERYWHERE, own, &[Process::Postmaster]].concat());
                let name = if dice.one_in(2) { dice.pick(&USUAL_SIGNALS) } else { dice.pick(&SIGNALS).0 };
                Table::of(Action::Signal).with("signal", name).with("process", process)
            }
            Self::SlowDisk => {
                // pgstead leaves a slow leader only once an hour, so the leader must still serve.
                let delays: &[&str] =
                    if member == LEADER { &["100ms", "500ms"] } else { &["100ms", "500ms", STALLING_DELAY] };
                disk(dice, Action::SlowDisk).with("delay", dice.pick(delays))
            }
            Self::HungDisk => disk(dice, Action::HangDisk),
            Self::FailingDisk => disk(dice, Action::FailDisk),
            Self::RefusedLogins => Table::of(Action::RefuseLogins),
            _ => return crash(dice, member),
        };
        table.on(member).lasting(dice, 2..=6)
    }
}

fn kill(dice: &mut Dice, target: &str) -> Table {
    Table::of(Action::KillHost).on(target).lasting(dice, 1..=3)
}

fn crash(dice: &mut Dice, member: &str) -> Table {
    match dice.within(1..=5) {
        1 => Table::of(Action::KillDaemon).on(member).lasting(dice, 1..=4),
        2 | 3 => Table::of(Action::KillPostmaster).on(member),
        _ => kill(dice, member),
    }
}

fn lose_leader(dice: &mut Dice) -> Table {
    if dice.one_in(4) { Table::of(Action::KillPostmaster).on(LEADER) } else { kill(dice, LEADER) }
}

fn large_transaction(dice: &mut Dice) -> Table {
    Table::of(Action::LargeTransaction).bare("size_mb", dice.within(64..=96))
}
