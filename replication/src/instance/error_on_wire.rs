//! How an [`InstanceError`] travels from a microVM to the daemon. It keeps its text, and what the daemon's decisions depend on.

use super::InstanceError;
use pgstead_types::text::shortened;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::time::Duration;

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Told {
    NotRunning,
    StillRunning,
    Checkpointing,
    EndedAtStart { log: String },
    SqlTooSlow { waited: Duration },
    Other { text: String, sql_state: Option<String>, refusal: Option<String> },
}

impl Serialize for InstanceError {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let told = match self {
            Self::NotRunning => Told::NotRunning,
            Self::StillRunning => Told::StillRunning,
            Self::Checkpointing => Told::Checkpointing,
            Self::EndedAtStart { log } => Told::EndedAtStart { log: log.clone() },
            Self::SqlTooSlow { waited, .. } => Told::SqlTooSlow { waited: *waited },
            _ => Told::Other {
                text: self.with_causes(),
                sql_state: self.sql_state().map(str::to_string),
                refusal: self.refusal(),
            },
        };
        told.serialize(to)
    }
}

impl<'de> Deserialize<'de> for InstanceError {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match Told::deserialize(from)? {
            Told::NotRunning => Self::NotRunning,
            Told::StillRunning => Self::StillRunning,
            Told::Checkpointing => Self::Checkpointing,
            Told::EndedAtStart { log } => Self::EndedAtStart { log: log.chars().take(4000).collect() },
            Told::SqlTooSlow { waited } => Self::SqlTooSlow { doing: "run a statement", waited },
            Told::Other { text, sql_state, refusal } => {
                Self::InGuest { text: shortened(&text), sql_state, refusal: refusal.as_deref().map(shortened) }
            }
        })
    }
}
