//! Clears a backend of its last client's role, settings, sequence values, cursors and temporary objects, and gives it the next client's
//! settings.
//!
//! The reset travels in front of the client's request, without a Sync. If any part fails, Postgres skips everything up to the next
//! Sync, and nothing after that Sync is sent before the reset has succeeded. So the request never runs with another client's
//! state. The reset commits in a block of its own, or the client's `ROLLBACK` would bring the old settings back.

use super::setup::{SET, Setup};
use super::tenant::Identity;
use crate::protocol::messages::{self, Oid};
use crate::protocol::wire::split_message;
use crate::relay::{Answer, Check, Edit, Outcome, Reply, Request, RequestId, Sent, Tap};
use std::sync::{Arc, LazyLock};

const TEXT: Oid = 25;
/// `RESET ALL` leaves the role as it is.
const OPENING: [(&str, &str); 6] = [
    ("pgstead_begin", "BEGIN"),
    ("pgstead_settings", "RESET ALL"),
    ("pgstead_role", "RESET ROLE"),
    ("pgstead_sequences", "DISCARD SEQUENCES"),
    ("pgstead_cursors", "CLOSE ALL"),
    ("pgstead_temporary", "DISCARD TEMP"),
];
const PLANS: (&str, &str) = ("pgstead_plans", "DISCARD PLANS");
const COMMIT: (&str, &str) = ("pgstead_commit", "COMMIT");

struct Script {
    prepare: Vec<u8>,
    opening: Vec<u8>,
    plans: Vec<u8>,
    commit: Vec<u8>,
}

static SCRIPT: LazyLock<Script> = LazyLock::new(|| {
    let prepare = |name, sql, types| [messages::close_statement(name), messages::parse(name, sql, types)].concat();
    let run = |(name, _)| [messages::bind(name, &[]), messages::execute()].concat();
    let utilities = OPENING.into_iter().chain([PLANS, COMMIT]).flat_map(|(name, sql)| prepare(name, sql, &[]));
    Script {
        prepare: utilities.chain(prepare(SET, "SELECT pg_catalog.set_config($1, $2, false)", &[TEXT, TEXT])).collect(),
        opening: OPENING.into_iter().flat_map(run).collect(),
        plans: run(PLANS),
        commit: run(COMMIT),
    }
});

/// A reset that waits for the client's first message.
pub struct Due {
    pub setup: Arc<Setup>,
    /// Set if the backend has logged in with another `application_name`.
    pub rename_to: Option<Arc<Identity>>,
    pub discards_plans: bool,
    pub is_prepared: bool,
}

pub enum Reset {
    Due(Due),
    Sent {
        commit: RequestId,
        is_sync_sent: bool,
    },
    /// The backend has the client's settings.
    Done,
    Failed,
}

impl Reset {
    fn send(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
        let Self::Due(due) = self else { return };
        // Other messages run nothing, and might never make Postgres answer.
        if !matches!(request.kind, b'P' | b'B' | b'D' | b'E' | b'C' | b'Q' | b'F') {
            return;
        }
        let prepare = if due.is_prepared { &[][..] } else { &SCRIPT.prepare };
        let plans = if due.discards_plans { &SCRIPT.plans[..] } else { &[] };
        let (naming, settings) =
            (due.rename_to.as_ref().map(|client| client.naming.as_slice()), due.setup.quick.as_deref());
        let mut commit = RequestId::default();
        for mut rest in
            [prepare, &SCRIPT.opening, naming.unwrap_or_default(), settings.unwrap_or_default(), plans, &SCRIPT.commit]
        {
            while let Some((_, _, tail)) = split_message(rest) {
                commit = edit.insert(&rest[..rest.len() - tail.len()]);
                rest = tail;
            }
        }
        *self = Self::Sent { commit, is_sync_sent: false };
    }
}

impl Tap for Reset {
    fn check(&mut self, _request: &Request<'_>) -> Check {
        match self {
            Self::Due(_) | Self::Done | Self::Sent { is_sync_sent: false, .. } => Check::Pass,
            Self::Sent { .. } => Check::Wait,
            Self::Failed => Check::Halt,
        }
    }

    fn on_wait(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
        self.send(request, edit);
    }

    fn on_request(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
        self.send(request, edit);
        if let Self::Sent { is_sync_sent, .. } = self {
            *is_sync_sent |= request.kind == b'S';
        }
    }

    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        if answer.kind == b'E' && matches!(self, Self::Sent { .. }) {
            *self = Self::Failed;
            return Reply::Halt;
        }
        Reply::Pass
    }

    fn on_outcome(&mut self, sent: Sent, outcome: Outcome) {
        if matches!(self, Self::Sent { commit, .. } if *commit == sent.id) {
            *self = if outcome == Outcome::Done { Self::Done } else { Self::Failed };
        }
    }
}
