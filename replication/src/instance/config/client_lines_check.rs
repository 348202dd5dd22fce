//! Has Postgres parse new lines for clients before it reloads them. After one bad line it would keep the whole old `pg_hba.conf`.

use super::client_lines::LdapLines;
use super::pg_hba::{Rules, render_hba};
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::client_rules_state::ClientRulesState;
use crate::instance::{Instance, InstanceError};
use std::collections::BTreeSet;
use std::sync::PoisonError;

/// The first round checks the lines, and the second checks the `reject` lines that replace bad ones.
const ROUNDS_MAX: usize = 2;

/// `pg_hba_file_rules` parses the file on disk, not the rules in use.
const BAD_LINES: &str = "SELECT line_number || ' ' || coalesce(error, 'the line is not valid') FROM pg_hba_file_rules \
                         WHERE error IS NOT NULL OR type IS NULL";

impl Instance {
    /// Records which lines for clients Postgres refuses. The caller holds `changing`, and must write the configuration again afterwards.
    pub(super) async fn check_client_lines(&self) -> Result<(), InstanceError> {
        for _ in 0..ROUNDS_MAX {
            let config = self.config();
            let text = render_hba(&Rules::with_ldap(&config, &self.applied(), LdapLines::Written));
            let bytes = text.clone().into_bytes();
            on_disk("write the configuration in", &config.run_dir.clone(), move || {
                atomic_files::ensure(&config.run_file("pg_hba.conf"), &bytes, config.owner(), Survives::Processes)
            })
            .await?;
            let rows = self.query_briefly("check the rules for clients", BAD_LINES).await?;
            let bad = |row: String| {
                let (number, error) = row.split_once(' ')?;
                let line = text.lines().nth(number.parse::<usize>().ok()?.checked_sub(1)?)?;
                Some((line.to_string(), error.to_string()))
            };
            let refused: Vec<(String, String)> = rows.into_iter().flatten().filter_map(bad).collect();
            if refused.is_empty() {
                break;
            }
            self.note_client_rules(|state| state.refused.extend(refused))?;
        }
        self.note_client_rules(|state| state.checked = true)
    }

    pub(crate) fn note_client_rules(&self, change: impl FnOnce(&mut ClientRulesState)) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        change(&mut applied.clients);
        applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))
    }

    /// Postgres' messages about the lines for clients that it cannot use. Those lines reject their clients.
    pub fn client_rule_errors(&self) -> BTreeSet<String> {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).clients.refused.values().cloned().collect()
    }
}
