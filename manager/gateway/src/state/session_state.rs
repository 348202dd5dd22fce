//! The state of a session, as a probe has found it. It holds settings and statements, so it never reaches a log or a file.

use super::ask::{OWN_NAME, Row};
use super::effects::is_synchronous;
use super::settings::Settings;
use super::statements::Statement;
use crate::protocol::messages::{Oid, Parameters};
use pgstead_types::Lsn;
use pgstead_types::routes::session_list::Obstacle;

/// The gateway keeps the state of every idle session.
const STATE_BYTES_MAX: usize = 1024 * 1024;

#[derive(Clone, Default)]
pub struct SessionState {
    pub settings: Settings,
    /// `None` if the role was renamed during the probe.
    pub session_user: Option<Oid>,
    /// The channels of `LISTEN`, in the client's encoding.
    pub channels: Vec<Vec<u8>>,
    /// The session has seen no data beyond this position. A probe for a pool does not read it.
    pub lsn: Option<Lsn>,
    /// Why the session cannot move. `LISTEN` is no such reason.
    pub obstacles: Vec<Obstacle>,
    /// Why a pooled session must keep its backend.
    pub pins: Vec<Obstacle>,
    /// The session may have committed without waiting for a standby.
    pub weak_commits: bool,
    /// In the order of their preparation, because one may `EXECUTE` another.
    pub(super) statements: Vec<Statement>,
    /// The parameters that the client knows.
    pub(super) parameters: Parameters,
    /// No named statement may be left out.
    pub(super) needs_every_statement: bool,
}

impl SessionState {
    /// Call it after a restore. The client then knows the new backend's parameters, and a second move must start from those.
    pub fn on_moved(&mut self, parameters: &Parameters) {
        self.parameters.clone_from(parameters);
    }

    /// Reads the answer of a probe. Returns `None` if it is incomplete or too large.
    pub(super) fn from_rows(rows: &[Row]) -> Option<Self> {
        if rows.iter().map(|row| row.name.len() + row.value.len()).sum::<usize>() > STATE_BYTES_MAX {
            return None;
        }
        let is_listed = |name: &[u8]| {
            rows.iter().any(|row| matches!(&*row.kind, "setting" | "default") && row.name.eq_ignore_ascii_case(name))
        };
        let (mut state, mut pairs, mut statements) = (Self::default(), Vec::new(), Vec::new());
        let (mut users, mut weak_commits) = (None, None);
        for row in rows {
            if row.name == b"synchronous_commit" && matches!(&*row.kind, "setting" | "default") {
                // The value from the login may have held for earlier commits.
                weak_commits = Some(!is_synchronous(&row.value) || !is_synchronous(row.text.as_bytes()));
            }
            match row.kind.as_str() {
                "setting" if is_per_transaction(&row.name) => {}
                "custom" if is_listed(&row.name) => {}
                "setting" | "custom" => pairs.push((row.name.clone(), row.value.clone())),
                "users" => users = Some(row),
                "channel" => state.channels.push(row.name.clone()),
                "locks" => state.obstacles.push(Obstacle::AdvisoryLocks),
                "cursors" => state.obstacles.push(Obstacle::HeldCursors),
                "temporary" => state.obstacles.push(Obstacle::TemporaryObjects),
                // A statement may name a table that exists only inside the session's transactions.
                "had_temporary" => state.needs_every_statement = true,
                "unknown" => state.obstacles.push(Obstacle::UnknownState),
                "prepares" => state.pins.push(Obstacle::SqlPrepare),
                "statement" if row.name == OWN_NAME => {}
                "statement" | "sql_statement" => statements.push(Statement::from_row(row)?),
                "lsn" => state.lsn = Some(row.text.parse().ok()?),
                "default" | "version" => {}
                _ => return None,
            }
        }
        let users = users?;
        state.settings = Settings::new(pairs, users.name.clone(), users.value.clone());
        state.session_user = users.text.parse().ok();
        state.weak_commits = weak_commits?;
        statements.sort_by_key(|(prepared_at, _)| *prepared_at);
        state.statements = statements.into_iter().map(|(_, statement)| statement).collect();
        state.pins.extend(state.statements.iter().any(|one| one.is_from_sql).then_some(Obstacle::SqlPrepare));
        state.pins.extend((!state.channels.is_empty()).then_some(Obstacle::Listening));
        Some(state)
    }
}

/// After `BEGIN READ ONLY`, Postgres may list these as the session's.
fn is_per_transaction(name: &[u8]) -> bool {
    matches!(name, b"transaction_isolation" | b"transaction_read_only" | b"transaction_deferrable")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    fn row(kind: &str, name: &str, value: &str, text: &str) -> Row {
        Row { kind: kind.into(), name: name.into(), value: value.into(), text: text.into() }
    }

    fn state(more: &[Row]) -> Option<SessionState> {
        let always = [row("default", "synchronous_commit", "on", "on"), row("users", "app", "none", "")];
        SessionState::from_rows(&[&always, more].concat())
    }

    #[test]
    fn only_settings_of_the_session_are_kept_and_the_role_comes_last() {
        let state = state(&[
            row("setting", "work_mem", "7168", ""),
            row("setting", "transaction_read_only", "off", ""),
            row("default", "plpgsql.check_asserts", "on", ""),
            row("custom", "plpgsql.check_asserts", "on", ""),
            row("custom", "app.tenant", "", ""),
        ])
        .unwrap();
        let names: Vec<_> = state.settings.pairs().map(|(name, _)| String::from_utf8_lossy(name)).collect();
        assert_eq!(names, ["app.tenant", "work_mem", "session_authorization", "role"]);
        assert!(!state.weak_commits);
    }

    #[test]
    fn a_weak_default_counts_even_after_a_set() {
        assert!(state(&[row("setting", "synchronous_commit", "on", "local")]).unwrap().weak_commits);
        assert!(state(&[row("setting", "synchronous_commit", "remote_write", "on")]).unwrap().weak_commits);
    }

    #[test]
    fn an_incomplete_or_huge_answer_gives_no_state() {
        assert!(SessionState::from_rows(&[row("users", "app", "none", "")]).is_none());
        assert!(state(&[row("custom", "app.a", &"x".repeat(STATE_BYTES_MAX), "")]).is_none());
        assert!(state(&[row("statement", "s", "select 1", "1.5 int")]).is_none());
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5), ..ProptestConfig::default() })]

        #[test]
        fn no_obstacle_is_lost_among_arbitrary_rows(
            rows in prop::collection::vec(
                ("setting|custom|users|channel|locks|statement|sql_statement|lsn|x", "[a-z.]{0,4}", "[0-9 ./]{0,8}"),
                0..5,
            ),
        ) {
            let rows: Vec<Row> = rows.iter().map(|(kind, name, text)| row(kind, name, name, text)).collect();
            let has_locks = rows.iter().any(|row| row.kind == "locks");
            prop_assert!(state(&rows).is_none_or(|state| state.obstacles.contains(&Obstacle::AdvisoryLocks) == has_locks));
        }
    }
}
