//! Asks an idle backend for its session's state. Replaying the client's `SET`s would be wrong: rollbacks undo them, and routines hide them.

use super::ask::{Asker, ProbeError, Row, Way, hex_list, one_line};
use super::catalog::Catalog;
use super::catalogs::{Catalogs, READ_LIMIT};
use super::effects::{Effects, is_setting_name};
use super::lexer::Dialect;
use super::mirror::Trust;
use super::scanner::scan;
use super::session_state::SessionState;
use super::sources::{read_routine_versions, routine_versions_sql};
use super::statements::{Statement, find_prepare, is_statement_error, read_descriptions};
use super::tracker::Tracker;
use crate::backend::Backend;
use crate::protocol::messages::describe_statement;
use crate::routing_table::Cluster;
use pgstead_types::Tick;
use pgstead_types::routes::session_list::Obstacle;
use std::collections::BTreeSet;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

/// A probe takes about 2 ms. Reading the catalog has its own limit.
const LIMIT: Duration = Duration::from_secs(1);

static SESSION_SQL: LazyLock<String> = LazyLock::new(|| one_line(include_str!("sql/session.sql")));
static POOL_SQL: LazyLock<String> = LazyLock::new(|| one_line(include_str!("sql/for_pool.sql")));
static CHECKING_POOL_SQL: LazyLock<String> =
    LazyLock::new(|| format!("{} UNION ALL {}", *POOL_SQL, routine_versions_sql()));
static MOVE_SQL: LazyLock<String> =
    LazyLock::new(|| format!("{} UNION ALL {}", one_line(include_str!("sql/for_move.sql")), routine_versions_sql()));

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Depth {
    /// Everything that [`restore`](super::restore) needs.
    Move,
    /// Only settings and pins, in one round trip.
    Pool,
}

#[derive(Clone, Copy)]
pub struct Probing<'a> {
    /// `None` for a probe that needs no custom setting of a routine.
    pub catalogs: Option<&'a Catalogs>,
    pub cluster: &'a Cluster,
    pub database: &'a str,
    pub depth: Depth,
}

/// The backend must be at a safe point. `to_client` collects notifications and ParameterStatus, also if the probe fails.
/// If the future is dropped, call [`settle`](super::settle) before the session goes on.
pub async fn probe(
    backend: &mut Backend,
    tracker: &mut Tracker,
    probing: Probing<'_>,
    to_client: &mut Vec<u8>,
) -> Result<SessionState, ProbeError> {
    let Probing { catalogs, cluster, database, depth } = probing;
    let listed = &cluster.route.sessions.spec.custom_settings;
    let mut asker = Asker::new(backend, to_client, READ_LIMIT);
    let first_way = asker.way;
    if tracker.way == Way::Statement {
        asker.way = Way::Statement;
    }
    let database = (cluster.route.cluster, database);
    let known = match (catalogs, depth) {
        (None, _) => Some(Arc::default()),
        // A pool checks the catalog by itself.
        (Some(catalogs), Depth::Pool) => catalogs.known(database).0,
        (Some(catalogs), Depth::Move) => {
            let (catalog, trust) = catalogs.check_with(&mut asker, database).await?;
            catalog.filter(|_| trust != Trust::Unread)
        }
    };
    let mut catalog = known.ok_or(ProbeError::Unread)?;
    let mut rows = ask_state(&mut asker, tracker, &catalog, listed, depth).await?;
    if let Some((catalogs, versions)) = catalogs.zip(read_routine_versions(&rows))
        && catalog.versions != versions
    {
        asker.until = Tick::now() + READ_LIMIT;
        catalog = catalogs.ensure_routines(&mut asker, database, versions).await?;
        rows = ask_state(&mut asker, tracker, &catalog, listed, depth).await?;
    }
    // A failing FunctionCall would write an error to the server's log at every probe.
    if first_way == Way::Call {
        tracker.way = asker.way;
    }

    if depth == Depth::Pool {
        // Another client's local setting leaves an empty value on a shared backend. An extension may later refuse that value.
        // It is the session's own value if a reset would bring another one back.
        let is_leftover = |row: &Row| row.value.is_empty() && row.text != "true" && !tracker.has_set(&row.name);
        rows.retain(|row| row.kind != "custom" || !is_leftover(row));
    }
    let mut state = SessionState::from_rows(&rows).ok_or(ProbeError::Unknown)?;
    let mut computes_names = tracker.effects.has(Effects::COMPUTED_IN_ROUTINE);
    let mut called = Effects::NONE;
    if depth == Depth::Pool {
        // A pool's tracker has a catalog, and so has seen each call of a routine, unless that routine is newer.
        tracker.settle_calls(catalog);
        computes_names |= tracker.effects.has(Effects::COMPUTED_IN_ROUTINE);
    } else {
        called = catalog.effects_among(&tracker.words);
        tracker.note_unlogged(&catalog);
        tracker.effects |= called.only(Effects::LASTING.without(Effects::SEQUENCE | Effects::COMPUTED_IN_ROUTINE));
        tracker.has_met_computed_names |= !catalog.examples.computing.is_empty();
        computes_names |= tracker.has_met_computed_names;
    }
    state.obstacles.extend(tracker.obstacles());
    state.obstacles.extend((computes_names && listed.is_empty()).then_some(Obstacle::ComputedSetting));
    state.pins.extend(&state.obstacles);
    state.pins.extend(tracker.uses_sequence_values().then_some(Obstacle::SequenceValue));
    let is_on_leader = !asker.backend.parameters.is_standby();
    state.obstacles.extend((is_on_leader && tracker.uses_unlogged_data()).then_some(Obstacle::UnloggedData));
    state.weak_commits |= tracker.effects.has(Effects::WEAK_COMMIT);

    if depth == Depth::Move && state.obstacles.is_empty() {
        if state.statements.is_empty() {
            tracker.doubts.on_no_statements();
        }
        state.needs_every_statement |=
            tracker.doubts.context || called.has(Effects::CONTEXT) || tracker.effects.has(Effects::LOCAL_CONTEXT);
        let obstacle = complete_statements(&mut asker, tracker, &mut state).await?;
        state.obstacles.extend(obstacle);
    }
    for reasons in [&mut state.obstacles, &mut state.pins] {
        reasons.sort_unstable();
        reasons.dedup();
    }
    state.parameters = asker.backend.parameters.clone();
    // A reload of the configuration may have taken effect during the probe.
    tracker.dialect = Dialect::of(&state.parameters);
    tracker.on_probed();
    Ok(state)
}

async fn ask_state(
    asker: &mut Asker<'_>,
    tracker: &Tracker,
    catalog: &Catalog,
    listed: &[String],
    depth: Depth,
) -> Result<Vec<Row>, ProbeError> {
    let listed: Vec<Vec<u8>> = listed.iter().map(|name| name.as_bytes().to_ascii_lowercase()).collect();
    let names: BTreeSet<&[u8]> =
        tracker.names.iter().map(|(name, _)| name).chain(&catalog.names).chain(&listed).map(Vec::as_slice).collect();
    let names = hex_list(names.into_iter().filter(|name| is_setting_name(name) && name.contains(&b'.')));
    let more = match depth {
        Depth::Move => MOVE_SQL.as_str(),
        Depth::Pool if tracker.has_new_calls() || tracker.doubts_catalog => CHECKING_POOL_SQL.as_str(),
        Depth::Pool => POOL_SQL.as_str(),
    };
    asker.until = Tick::now() + LIMIT;
    asker.rows(&format!("{} UNION ALL {more}", SESSION_SQL.replace("%NAMES%", &names))).await
}

/// Makes the statements ready for a restore, or returns the reason why a restore could change one of them.
async fn complete_statements(
    asker: &mut Asker<'_>,
    tracker: &mut Tracker,
    state: &mut SessionState,
) -> Result<Option<Obstacle>, ProbeError> {
    for statement in state.statements.iter_mut().filter(|one| one.is_from_sql && !one.is_placeholder()) {
        let Some(command) = find_prepare(&statement.text, &statement.name, tracker.dialect) else {
            return Ok(Some(Obstacle::SqlPrepare));
        };
        statement.text = command.to_vec();
    }
    if tracker.doubts.literals {
        let is_styled =
            |one: &Statement| scan(&one.text, tracker.dialect, &mut |_| {}).effects.has(Effects::STYLED_LITERAL);
        if state.statements.iter().any(is_styled) {
            return Ok(Some(Obstacle::UnknownState));
        }
        tracker.doubts.on_no_styled_literals();
    }
    for statement in &mut state.statements {
        let known = tracker.described.binary_search_by_key(&statement.identity, |(identity, _)| *identity);
        statement.columns = known.ok().map(|at| tracker.described[at].1);
    }
    if let Some(unnamed) = &tracker.unnamed {
        if unnamed.is_missing() {
            return Ok(Some(Obstacle::UnknownState));
        }
        state.statements.extend(unnamed.text().map(|text| Statement::unnamed(text.to_vec())));
    }
    describe(asker, state).await?;

    let named = || state.statements.iter().filter(|one| !one.name.is_empty() && !one.is_placeholder());
    tracker.described = named().filter_map(|one| Some((one.identity, one.columns?))).collect();
    tracker.described.sort_unstable_by_key(|(identity, _)| *identity);
    let is_in_doubt = state.needs_every_statement && named().any(|one| one.columns.is_none());
    Ok(is_in_doubt.then_some(Obstacle::UnknownState))
}

/// Describes the statements that have no columns yet. A statement that Postgres refuses gets none.
async fn describe(asker: &mut Asker<'_>, state: &mut SessionState) -> Result<(), ProbeError> {
    let own_timeout = state.settings.get("lock_timeout");
    let mut open: Vec<&mut Statement> =
        state.statements.iter_mut().filter(|one| one.columns.is_none() && !one.is_placeholder()).collect();
    while !open.is_empty() {
        let request: Vec<u8> = open.iter().flat_map(|one| describe_statement(&one.name)).collect();
        let answer = asker.with_lock_timeout(&request, own_timeout).await?;
        let descriptions = read_descriptions(&answer).filter(|all| (1..=open.len()).contains(&all.len()));
        let descriptions = descriptions.ok_or(ProbeError::Unknown)?;
        for (statement, description) in open.drain(..descriptions.len()).zip(descriptions) {
            // Postgres sends the types before it checks the statement. An error without them has another cause.
            statement.types = description.types.ok_or(ProbeError::Unknown)?;
            match description.columns {
                Ok(columns) => statement.columns = Some(columns),
                Err(error) if is_statement_error(&error) => {}
                Err(_) => return Err(ProbeError::Unknown),
            }
        }
    }
    Ok(())
}
