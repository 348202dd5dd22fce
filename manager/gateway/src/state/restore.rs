//! Gives a fresh backend the state of a session. That takes one round trip, unless a prepared statement no longer fits its tables.

use super::ask::{Asker, ProbeError, READ_COMMITTED, own_statement, set_local};
use super::effects::Scope;
use super::session_state::SessionState;
use super::statements::{PLACEHOLDER_PATH, Statement, is_statement_error, read_descriptions};
use super::tracker::Tracker;
use crate::backend::{Answer, Backend};
use crate::protocol::messages::{SYNC, ServerError};
use std::time::Duration;

/// Parsing takes the locks of the statements' tables, so a migration can delay it.
const LIMIT: Duration = Duration::from_secs(5);

/// The backend is unusable after either error.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// With the member's error, unless the restore took too long or a statement has changed.
    #[error("the member refused the session's state")]
    Refused(Option<ServerError>),
    #[error("the connection to the member is lost")]
    Lost,
}

impl From<ProbeError> for RestoreError {
    fn from(error: ProbeError) -> Self {
        match error {
            ProbeError::Unknown | ProbeError::Unread | ProbeError::Slow => Self::Refused(None),
            ProbeError::Lost(_) => Self::Lost,
        }
    }
}

/// `state` must have no obstacles. After `Ok`, `to_client` has the notifications, and the parameters that differ since the probe.
pub async fn restore(
    backend: &mut Backend,
    state: &SessionState,
    tracker: &mut Tracker,
    to_client: &mut Vec<u8>,
) -> Result<(), RestoreError> {
    // The client needs only the parameters that differ in the end, not those on the way.
    let (mut unrequested, mut notifications) = (Vec::new(), Vec::new());
    let mut asker = Asker::new(backend, &mut unrequested, LIMIT);
    let (mut open, mut stale): (Vec<&Statement>, Vec<_>) =
        state.statements.iter().partition(|one| one.columns.is_some());

    let start = own_statement(READ_COMMITTED, &[]).concat();
    let mut request = [start.clone(), state.settings.restore_messages().concat()].concat();
    for channel in &state.channels {
        request.extend(own_statement([b"LISTEN ".as_slice(), &quote(channel)].concat(), &[]).concat());
    }
    request.extend(SYNC);
    let mut is_first = true;
    while is_first || !open.is_empty() {
        // An error rolls its transaction back, so the settings have their own. Prepared statements outlive a rollback.
        if !open.is_empty() {
            request.extend([start.clone(), set_local("statement_timeout", "0")].concat());
            request.extend(open.iter().flat_map(|one| one.prepare_messages()));
            request.extend(SYNC);
        }
        let answer = asker.call(&request, usize::from(is_first) + usize::from(!open.is_empty())).await?;
        notifications.extend_from_slice(&answer.notifications);
        if is_first && let Some((b'E', body)) = answer.iter().find(|(kind, _)| matches!(kind, b'E' | b'Z')) {
            return Err(RestoreError::Refused(Some(ServerError(body.to_vec()))));
        }
        if !open.is_empty() {
            sort_out(&answer, state, &mut open, &mut stale)?;
        }
        request.clear();
        is_first = false;
    }
    if !stale.is_empty() {
        request.extend(set_local("search_path", PLACEHOLDER_PATH));
        request.extend(stale.iter().flat_map(|one| one.placeholder_messages()));
        let answer = asker.in_transaction(&request).await?;
        notifications.extend_from_slice(&answer.notifications);
        if let Some(error) = answer.error() {
            return Err(RestoreError::Refused(Some(error)));
        }
    }

    // Until the backend loads an extension, `pg_settings` hides its settings like custom ones.
    for (name, _) in state.settings.pairs().filter(|(name, _)| name.contains(&b'.')) {
        tracker.note_name(name.to_ascii_lowercase(), Scope::Session);
    }
    tracker.described = Vec::new();
    for (name, value) in backend.parameters.iter().filter(|(name, value)| state.parameters.get(name) != Some(*value)) {
        tracker.on_parameter(name, value);
    }
    // A new default of the role or the server can change a style too.
    if tracker.doubts.literals {
        return Err(RestoreError::Refused(None));
    }
    to_client.extend(backend.parameters.changes_since(&state.parameters));
    to_client.extend(notifications);
    Ok(())
}

/// Removes the answered statements from `open`. Those that failed, or have other types now, go to `stale`.
fn sort_out<'a>(
    answer: &Answer,
    state: &SessionState,
    open: &mut Vec<&'a Statement>,
    stale: &mut Vec<&'a Statement>,
) -> Result<(), RestoreError> {
    let descriptions = read_descriptions(answer).filter(|all| (1..=open.len()).contains(&all.len()));
    let descriptions = descriptions.ok_or(RestoreError::Refused(None))?;
    for (statement, description) in open.drain(..descriptions.len()).zip(descriptions) {
        let has_same_types = description.types.as_ref() == Some(&statement.types);
        let error = match description.columns {
            Ok(columns) if has_same_types && Some(columns) == statement.columns => continue,
            Ok(_) => None,
            Err(error) => Some(error),
        };
        let is_needed = state.needs_every_statement && !statement.name.is_empty();
        if is_needed || error.as_ref().is_some_and(|error| !is_statement_error(error)) {
            return Err(RestoreError::Refused(error));
        }
        stale.push(statement);
    }
    Ok(())
}

/// No encoding has a double quote within another character.
fn quote(identifier: &[u8]) -> Vec<u8> {
    let doubled = identifier.split(|byte| *byte == b'"').collect::<Vec<_>>().join(b"\"\"".as_slice());
    [b"\"".as_slice(), &doubled, b"\""].concat()
}
