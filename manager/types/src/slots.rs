//! A member's replication slots as its node reports them, and the limit on the WAL that a slot may retain.

use crate::ids::Incarnation;
use crate::position::Bytes;
use crate::spec_values::{from_text, size};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// The most slots in a report. It must cover all slots that a member can have, because an unlisted slot is taken to be missing.
pub const SLOTS_SHOWN_MAX: usize = 64;
/// With a smaller WAL budget, a standby that restarts under load would lose its slot.
pub const WAL_BUDGET_MIN: Bytes = Bytes(256 << 20);
/// Postgres stores `max_slot_wal_keep_size` as a 31-bit number of megabytes.
pub const WAL_BUDGET_MAX: Bytes = Bytes(1 << 50);

/// The amount of WAL that a slot may retain. Beyond it, Postgres removes the WAL and the slot is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum WalBudget {
    /// A slot may retain WAL up to a share of the volume's space. The limit is recalculated when that space changes significantly.
    #[default]
    Auto,
    Fixed(Bytes),
}

/// An invalid value for `slot_wal_budget`.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadWalBudget {
    #[error("{text:?} is not a slot_wal_budget; expected `auto`, or a size in MB, GB or TB such as 8GB")]
    Form { text: String },
    #[error("a slot_wal_budget of {asked} is out of range; expected {WAL_BUDGET_MIN} to {WAL_BUDGET_MAX}, or `auto`")]
    Size { asked: Bytes },
}

impl WalBudget {
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl FromStr for WalBudget {
    type Err = BadWalBudget;

    fn from_str(text: &str) -> Result<Self, BadWalBudget> {
        match Self::parse(text)? {
            Self::Fixed(asked) if !(WAL_BUDGET_MIN..=WAL_BUDGET_MAX).contains(&asked) => {
                Err(BadWalBudget::Size { asked })
            }
            budget => Ok(budget),
        }
    }
}

impl WalBudget {
    /// Parses a WAL budget without checking its range.
    fn parse(text: &str) -> Result<Self, BadWalBudget> {
        let bad = || BadWalBudget::Form { text: text.chars().take(80).collect() };
        if text == "auto" {
            return Ok(Self::Auto);
        }
        size::parse(text).map(Self::Fixed).ok_or_else(bad)
    }
}

impl fmt::Display for WalBudget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(bytes) => size::write(*bytes, f),
        }
    }
}

impl Serialize for WalBudget {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
impl<'de> Deserialize<'de> for WalBudget {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // Deserialising accepts a WAL budget of any size: a recorded spec must stay readable, even if a later version has other limits.
        let text = from_text::read(deserializer, "`auto`, or a size with its unit in quotes, such as \"8GB\"")?;
        Self::parse(&text).map_err(serde::de::Error::custom)
    }
}

/// The contents of `pg_replication_slots`, as read some seconds ago.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct SlotsSeen {
    /// The effective `max_slot_wal_keep_size`; `None` for no limit.
    pub budget: Option<Bytes>,
    /// The slots, sorted by retained WAL with the largest first; at most [`SLOTS_SHOWN_MAX`].
    pub slots: Vec<SlotSeen>,
    /// The number of slots, without pgstead's placeholder slots.
    pub total: u32,
    /// The most slots that can exist besides pgstead's placeholder slots. Older daemons do not report it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slots_max: Option<u32>,
    /// The most WAL senders that can run at once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub senders_max: Option<u32>,
    /// Whether Postgres was started with `wal_level = logical`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub logical: Option<bool>,
    /// `server_version_num` of the Postgres that runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u32>,
    /// The cluster revision at which the node read the slots. Slots created later are missing. Older daemons report 0.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub revision: u64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes fields by reference")]
fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// The first minor versions in which copies of logical slots can be advanced safely. Before them, advancing a slot without decoding
/// released needed catalog rows too early, and decoding could resume from another slot's saved state.
const COPIES_SINCE: [(u32, u32); 2] = [(15, 13), (16, 9)];

/// Checks that this `server_version_num` can hold or supply copies of logical slots. The error names the minimum version.
pub fn can_copy_slots(version: u32) -> Result<(), String> {
    let (major, minor) = COPIES_SINCE.iter().rfind(|(major, _)| *major <= version / 10_000).unwrap_or(&COPIES_SINCE[0]);
    let can = version / 10_000 > *major || version >= major * 10_000 + minor;
    if can { Ok(()) } else { Err(format!("{major}.{minor}")) }
}

/// A row of `pg_replication_slots`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SlotSeen {
    pub name: String,
    pub kind: SlotKind,
    /// The database of a logical slot.
    #[serde(default)]
    pub database: Option<String>,
    /// The output plugin of a logical slot.
    #[serde(default)]
    pub plugin: Option<String>,
    /// A client is streaming from the slot now.
    pub active: bool,
    /// The WAL that the slot retains, up to the member's current position. `None` if it retains none or is lost.
    #[serde(default)]
    pub retained: Option<Bytes>,
    /// The slot's WAL has been removed, or the slot was invalidated for another reason.
    #[serde(default)]
    pub lost: bool,
    /// The slot should survive a failover. Before Postgres 17, this is true of every logical slot if the spec enables logical replication.
    #[serde(default)]
    pub failover: bool,
    /// On a standby, the slot is a copy of the leader's slot. Postgres 17 keeps it in sync, and pgstead does so for older versions.
    #[serde(default)]
    pub synced: bool,
    /// The slot is dropped when its session ends. An incomplete copy on a standby is also temporary, and is dropped at a promotion.
    #[serde(default)]
    pub temporary: bool,
    /// The age, in transactions, of the oldest rows that the slot keeps vacuum from removing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rows_age: Option<u32>,
    /// The slot's consumer has confirmed an LSN beyond the end of this leader's WAL.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ahead: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SlotKind {
    Physical,
    Logical,
}

impl SlotSeen {
    /// The incarnation that this physical slot belongs to. `None` for slots that users have created.
    pub fn member_incarnation(&self) -> Option<Incarnation> {
        self.name.parse().ok().filter(|_| self.kind == SlotKind::Physical)
    }
    /// True for a standby's logical slot that is no copy of the leader's: it was created there, or when the member was leader.
    pub fn is_standbys_own(&self) -> bool {
        self.kind == SlotKind::Logical && !self.synced && !self.temporary
    }
    /// True for a standby's copy of a logical slot that consumers can use after the standby is promoted.
    pub fn is_ready_copy(&self) -> bool {
        self.synced && !self.temporary && !self.lost
    }
}

/// From 15.19, 17.11 and 18.6 on, Postgres decodes only with the plugins that this setting lists.
pub const ALLOWED_PLUGINS: &str = "output_plugin_libraries";

/// `list` is a value of [`ALLOWED_PLUGINS`].
pub fn allows_plugin(list: &str, plugin: &str) -> bool {
    list.split(',').any(|listed| listed.trim().trim_matches('"') == plugin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minor_versions_that_move_slots_along_too_far_copy_none() {
        for (version, can) in [(150_012, false), (150_013, true), (160_008, false), (160_009, true), (170_000, true)] {
            assert_eq!(can_copy_slots(version).is_ok(), can, "{version}");
        }
        assert_eq!(can_copy_slots(160_000), Err("16.9".to_string()));
        assert!(can_copy_slots(0).is_err(), "it does not say");
    }

    #[test]
    fn a_budget_reads_and_writes_as_people_do() {
        for (text, budget) in [
            ("auto", WalBudget::Auto),
            ("8GB", WalBudget::Fixed(Bytes(8 << 30))),
            ("1536MB", WalBudget::Fixed(Bytes(1536 << 20))),
            ("2TB", WalBudget::Fixed(Bytes(2 << 40))),
        ] {
            assert_eq!(text.parse(), Ok(budget));
            assert_eq!(budget.to_string(), text);
        }
        assert_eq!("8 GB".parse(), Ok(WalBudget::Fixed(Bytes(8 << 30))));
        assert_eq!("2048MB".parse::<WalBudget>().unwrap().to_string(), "2GB");
    }

    #[test]
    fn a_budget_that_cannot_be_is_refused_with_what_was_expected() {
        for text in ["", "8", "8X", "-1", "-1GB", "+8GB", "unlimited", "GB"] {
            assert!(matches!(text.parse::<WalBudget>(), Err(BadWalBudget::Form { .. })), "{text:?}");
        }
        for text in ["0GB", "1MB", "255MB", "99999999999999999TB", "2000000TB"] {
            assert!(matches!(text.parse::<WalBudget>(), Err(BadWalBudget::Size { .. })), "{text:?}");
        }
        assert_eq!(serde_json::from_str::<WalBudget>("\"64MB\"").unwrap(), WalBudget::Fixed(Bytes(64 << 20)));
    }

    #[test]
    fn only_a_physical_slot_with_the_name_of_an_incarnation_is_a_members() {
        let incarnation = Incarnation { member: crate::MemberId::from_u128(7), number: 2 };
        let slot = |kind, name: &str| SlotSeen {
            name: name.to_string(),
            kind,
            database: None,
            plugin: None,
            active: false,
            retained: None,
            lost: false,
            failover: false,
            synced: false,
            temporary: false,
            rows_age: None,
            ahead: false,
        };
        assert_eq!(slot(SlotKind::Physical, &incarnation.to_string()).member_incarnation(), Some(incarnation));
        assert_eq!(slot(SlotKind::Logical, &incarnation.to_string()).member_incarnation(), None);
        assert_eq!(slot(SlotKind::Physical, "barman").member_incarnation(), None);
    }
}
