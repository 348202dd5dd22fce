//! Records that a token has read a server log or the texts of queries. Both can hold an application's data.

use crate::app::App;
use crate::audit::sender::requester;
use http::request::Parts;
use pgstead_types::access::audit::DeferredEvent;
use pgstead_types::record::{EventRecord, RIGHTS};
use pgstead_types::{ClusterId, EventKind, WallTime};

#[derive(Clone, Copy)]
pub(super) enum Read {
    Log,
    RunningQueries,
    TopStatements,
    Workload,
}

pub(super) async fn note_read(app: &App, parts: &Parts, cluster: ClusterId, read: Read) {
    let (kind, message) = match read {
        Read::Log => (EventKind::LogRead, "the server log was read"),
        Read::RunningQueries => (EventKind::QueriesRead, "the running queries were read"),
        Read::TopStatements => (EventKind::QueriesRead, "the top statements were read"),
        Read::Workload => (EventKind::QueriesRead, "the history of statements was read"),
    };
    let (at, by, cluster) = (WallTime::now(), requester(parts), Some(cluster));
    let event = DeferredEvent { at, kind, message: message.into(), cluster, by, exposes: None, action: None };
    let is_new = {
        let record = app.record();
        let says_it = |held: &EventRecord| {
            held.by.as_ref().is_some_and(|by| event.repeats(held.at, &held.kind, &held.message, held.cluster, by))
        };
        // The record would leave a repetition out too, but only after a write to Raft.
        record.has_format(RIGHTS) && !record.events.iter().rev().any(|held| says_it(held))
    };
    if is_new {
        app.audit().defer_event(event).await;
    }
}
