//! The settings that a session has changed, and the messages that apply them to a backend.

use super::ask::{hex_list, one_line, own_statement};
use std::sync::LazyLock;

static RESTORE_SQL: LazyLock<String> = LazyLock::new(|| one_line(include_str!("sql/restore.sql")));

/// Names and values in the server's encoding, in the order of restoring. The default is a fresh login.
/// Values may be secret, so there is no `Debug`.
#[derive(Clone, PartialEq, Eq, Hash, Default)]
pub struct Settings(Vec<(Vec<u8>, Vec<u8>)>);

impl Settings {
    /// The users come last: the login role may set more than they may, and a new session user resets the role.
    pub(super) fn new(mut pairs: Vec<(Vec<u8>, Vec<u8>)>, session_user: Vec<u8>, role: Vec<u8>) -> Self {
        pairs.sort_unstable();
        pairs.extend([(b"session_authorization".to_vec(), session_user), (b"role".to_vec(), role)]);
        pairs.shrink_to_fit();
        Self(pairs)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        self.0.iter().map(|(name, value)| (name.as_slice(), value.as_slice()))
    }

    pub fn without(&self, name: &[u8]) -> Self {
        Self(self.0.iter().filter(|(known, _)| known != name).cloned().collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&[u8]> {
        self.pairs().find(|(known, _)| *known == name.as_bytes()).map(|(_, value)| value)
    }

    /// The messages that apply these settings to a fresh or reset backend, without Sync. They are ASCII, so they suit every encoding.
    pub fn restore_messages(&self) -> Vec<Vec<u8>> {
        if self.is_empty() {
            return Vec::new();
        }
        let names = format!("{{{}}}", hex_list(self.pairs().map(|(name, _)| name)));
        let values = format!("{{{}}}", hex_list(self.pairs().map(|(_, value)| value)));
        own_statement(RESTORE_SQL.as_str(), &[names.as_bytes(), values.as_bytes()])
    }

    /// The messages that take back all settings, sequence values, cursors and temporary objects, without Sync.
    pub fn reset_messages() -> Vec<Vec<u8>> {
        let statements = [
            "SET SESSION AUTHORIZATION DEFAULT",
            "RESET ROLE",
            "RESET ALL",
            "DISCARD SEQUENCES",
            "CLOSE ALL",
            "DISCARD TEMP",
        ];
        statements.into_iter().flat_map(|sql| own_statement(sql, &[])).collect()
    }
}
