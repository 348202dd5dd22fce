//! What a piece of SQL may do to its session, as far as its words tell. A probe decides what is true.

use pgstead_types::routes::session_list::Obstacle;
use std::ops::{BitOr, BitOrAssign};

/// The most names of custom settings that one text or one session may use.
pub const NAMES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 128;

/// A set of flags.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Effects(u32);

impl Effects {
    pub const NONE: Self = Self(0);
    /// State may appear or disappear.
    pub const CHANGES: Self = Self(1);
    /// Locks, temporary objects, cursors, `LISTEN` or `PREPARE` may tie the session to its backend.
    pub const PINS: Self = Self(1 << 1);
    pub const DDL: Self = Self(1 << 2);
    /// `currval` or `lastval`.
    pub const SEQUENCE: Self = Self(1 << 3);
    pub const SEED: Self = Self(1 << 4);
    pub const LOAD: Self = Self(1 << 5);
    pub const DBLINK: Self = Self(1 << 6);
    /// The client's own SQL sets a setting whose name the gateway cannot know.
    pub const COMPUTED: Self = Self(1 << 7);
    /// A routine does so. The spec's `custom_settings` makes up for that.
    pub const COMPUTED_IN_ROUTINE: Self = Self(1 << 8);
    /// A commit may not wait for a standby.
    pub const WEAK_COMMIT: Self = Self(1 << 9);
    /// The role or `search_path` may change, so a name may mean another object.
    pub const CONTEXT: Self = Self(1 << 10);
    pub const PREPARE: Self = Self(1 << 11);
    pub const EXECUTE: Self = Self(1 << 12);
    /// The value of a literal may depend on `DateStyle`, `TimeZone`, `IntervalStyle` or `standard_conforming_strings`.
    pub const STYLED_LITERAL: Self = Self(1 << 13);
    /// `RESET` changes the context only in a session that has set one.
    pub const RESET: Self = Self(1 << 14);
    /// A replication origin or a base backup lives in the backend's memory.
    pub const UNSEEN: Self = Self(1 << 15);
    /// A standby must not begin this. It writes or opens a block, or it may act outside the database or lock something.
    pub const NEEDS_LEADER: Self = Self(1 << 16);
    /// An unlogged table or sequence is used.
    pub const UNLOGGED: Self = Self(1 << 17);
    /// The role or `search_path` changes for one transaction. A statement may work only in such a transaction.
    pub const LOCAL_CONTEXT: Self = Self(1 << 18);
    /// The text ends with `SET` and a name. That name is computed if the text is continued.
    pub const OPEN_NAME: Self = Self(1 << 19);
    /// Code runs SQL that it has put together itself. That SQL may do anything.
    pub const DYNAMIC: Self = Self(1 << 20);
    /// A setting may change for one transaction, where no probe sees it.
    pub const SETS_LOCALLY: Self = Self(1 << 21);
    /// A setting is changed for the session. The same transaction may take that back before a probe sees it.
    pub const SETS: Self = Self(1 << 22);
    /// `READ WRITE`, or a setting that turns the read-only mode off.
    pub const READ_WRITE: Self = Self(1 << 23);
    /// `pg_export_snapshot`.
    pub const EXPORTS: Self = Self(1 << 24);

    /// The effects that no probe can see or rule out. They hold for the rest of the session.
    pub const LASTING: Self = Self(
        Self::SEQUENCE.0
            | Self::SEED.0
            | Self::LOAD.0
            | Self::DBLINK.0
            | Self::UNSEEN.0
            | Self::COMPUTED.0
            | Self::COMPUTED_IN_ROUTINE.0
            | Self::UNLOGGED.0
            | Self::LOCAL_CONTEXT.0
            | Self::DYNAMIC.0
            | Self::SETS_LOCALLY.0
            | Self::WEAK_COMMIT.0,
    );
    /// The effects that each call of a routine, or each use of a prepared statement, has again.
    pub const REPEATED: Self = Self(
        Self::LASTING.0
            | Self::CHANGES.0
            | Self::PINS.0
            | Self::CONTEXT.0
            | Self::RESET.0
            | Self::SETS.0
            | Self::EXPORTS.0,
    );

    /// Whether any of these flags is set.
    pub fn has(self, any: Self) -> bool {
        self.0 & any.0 != 0
    }

    pub fn only(self, kept: Self) -> Self {
        Self(self.0 & kept.0)
    }

    pub fn without(self, dropped: Self) -> Self {
        Self(self.0 & !dropped.0)
    }

    /// The reasons why a session with these effects needs its backend for good.
    pub fn obstacles(self) -> Vec<Obstacle> {
        let reasons = [
            (Self::SEED, Obstacle::RandomSeed),
            (Self::LOAD, Obstacle::LoadedLibrary),
            (Self::DBLINK, Obstacle::RemoteConnection),
            (Self::UNSEEN, Obstacle::UnknownState),
            (Self::COMPUTED, Obstacle::ComputedSetting),
        ];
        reasons.into_iter().filter(|(effect, _)| self.has(*effect)).map(|(_, obstacle)| obstacle).collect()
    }
}

impl BitOr for Effects {
    type Output = Self;
    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitOrAssign for Effects {
    fn bitor_assign(&mut self, other: Self) {
        self.0 |= other.0;
    }
}

/// How long a setting holds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    Session,
    Transaction,
}

/// An argument of `set_config`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Argument {
    Text(Vec<u8>),
    Parameter(u16),
    Computed,
}

/// The three arguments of a call of `set_config`: name, value and `is_local`.
pub type SetConfig = [Argument; 3];

/// The result of a scan.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Findings {
    pub effects: Effects,
    /// The names of custom settings, in lower case. A local setting counts too, because it leaves an empty value behind.
    pub names: Vec<(Vec<u8>, Scope)>,
    /// The calls that only the values of a Bind explain.
    pub bound_calls: Vec<SetConfig>,
}

impl Findings {
    /// Notes a `SET`, or a call of `set_config`. `None` is an unknown name or value.
    pub fn note_setting(&mut self, name: Option<&[u8]>, value: Option<&[u8]>, scope: Scope) {
        self.effects |= if scope == Scope::Session { Effects::CHANGES | Effects::SETS } else { Effects::SETS_LOCALLY };
        let Some(name) = name.filter(|name| is_setting_name(name)).map(<[u8]>::to_ascii_lowercase) else {
            self.effects |= Effects::WEAK_COMMIT | Effects::CONTEXT;
            if scope == Scope::Session {
                self.effects |= Effects::COMPUTED;
            }
            return;
        };
        self.effects |= match name.as_slice() {
            b"seed" => Effects::SEED | Effects::CHANGES,
            b"role" | b"authorization" | b"session_authorization" | b"search_path" | b"schema" => match scope {
                Scope::Session => Effects::CONTEXT,
                Scope::Transaction => Effects::CONTEXT | Effects::LOCAL_CONTEXT,
            },
            b"synchronous_commit" if !value.is_some_and(is_synchronous) => Effects::WEAK_COMMIT,
            b"transaction_read_only" | b"default_transaction_read_only" if value.is_some_and(is_false) => {
                Effects::READ_WRITE
            }
            // `pg_settings` hides these from most roles, even from a role that has set them.
            b"dynamic_library_path"
            | b"session_preload_libraries"
            | b"extension_control_path"
            | b"extension_destdir"
            | b"output_plugin_libraries" => Effects::LOAD,
            _ => Effects::NONE,
        };
        if name.contains(&b'.') {
            self.note_name(name, scope);
        }
    }

    pub fn note_name(&mut self, name: Vec<u8>, scope: Scope) {
        let entry = (name, scope);
        if self.names.contains(&entry) {
            return;
        }
        if self.names.len() < NAMES_MAX {
            self.names.push(entry);
        } else if scope == Scope::Session {
            self.effects |= Effects::COMPUTED;
        }
    }

    /// Notes a call of `set_config`. An argument that is still a parameter is unknown.
    pub fn note_call(&mut self, call: &SetConfig) {
        let [name, value, is_local] = call.each_ref().map(|argument| match argument {
            Argument::Text(text) => Some(text.as_slice()),
            Argument::Parameter(_) | Argument::Computed => None,
        });
        self.note_setting(name, value, if is_local.is_some_and(is_true) { Scope::Transaction } else { Scope::Session });
    }
}

pub fn is_setting_name(name: &[u8]) -> bool {
    let is_part = |part: &[u8]| {
        !part.is_empty() && part.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 128..))
    };
    name.len() <= NAME_BYTES_MAX && name.split(|byte| *byte == b'.').all(is_part)
}

/// A boolean in text or binary format.
fn is_true(value: &[u8]) -> bool {
    ["t", "true", "on", "y", "yes", "1", "\u{1}"].iter().any(|word| value.eq_ignore_ascii_case(word.as_bytes()))
}

fn is_false(value: &[u8]) -> bool {
    ["f", "false", "off", "n", "no", "0"].iter().any(|word| value.eq_ignore_ascii_case(word.as_bytes()))
}

/// Whether commits wait for a standby's disk with this value of `synchronous_commit`.
pub fn is_synchronous(value: &[u8]) -> bool {
    is_true(value) || value.eq_ignore_ascii_case(b"remote_apply")
}
