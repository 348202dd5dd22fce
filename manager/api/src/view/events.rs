//! Events as the API shows them, and the reading of one page of them from the journal and the record.

use super::event_data::EventDataView;
use crate::schema::ToSchema;
use pgstead_types::access::audit::Requester;
use pgstead_types::record::{EVENTS_SKIPPED, EventRecord, Record};
use pgstead_types::{AccessTokenId, ClusterId, EventKind, NodeId, WallTime};
use serde::{Deserialize, Serialize};

/// Something that happened.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventView {
    /// To resume, pass the last sequence number that you saw as `after`.
    pub sequence: u64,
    pub at: String,
    /// In snake case, such as `leader_confirmed`.
    #[schema(value_type = String)]
    pub kind: EventKind,
    pub message: String,
    #[schema(value_type = Option<String>, format = "uuid")]
    pub cluster: Option<ClusterId>,
    /// The name that the cluster had at the time. `null` if the event has no cluster. An event that version 0.2.0 recorded has the
    /// cluster's present name, or `null` if the cluster no longer exists.
    pub cluster_name: Option<String>,
    #[schema(value_type = Option<String>, format = "uuid")]
    pub node: Option<NodeId>,
    /// The sender of the request that caused the event. Absent if pgstead acted automatically.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<RequesterView>,
    /// The fields for programs. Absent if the event has none, or if some host still ran an older version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<EventDataView>,
}

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RequesterView {
    /// The name that the token had at the time.
    pub name: String,
    /// The token's id. `null` if the request needed no access token.
    #[schema(value_type = Option<String>, format = "uuid")]
    pub token: Option<AccessTokenId>,
    /// The IP address from which the request reached its first node.
    pub address: Option<String>,
    /// The request's `x-request-id`. The daemons' logs have it too.
    pub request_id: String,
}

impl EventView {
    pub fn new(record: &Record, event: &EventRecord) -> Self {
        let present_name = || event.cluster.and_then(|id| record.clusters.get(&id)).map(|held| held.spec.name.clone());
        let by = event.by.clone().map(|Requester { name, token, address, request_id }| RequesterView {
            name,
            token,
            address: address.map(|address| address.to_string()),
            request_id,
        });
        Self {
            sequence: event.sequence,
            at: event.at.to_string(),
            kind: event.kind.clone(),
            message: match event.kind {
                EventKind::SettingsChanged => crate::apply::secrets::hidden_in_event(&event.message),
                _ => event.message.clone(),
            },
            cluster: event.cluster,
            cluster_name: event.cluster_name.clone().or_else(present_name),
            node: event.node,
            by,
            data: EventDataView::of(event),
        }
    }
}

/// Events in order.
///
/// `GET /v1/events?last=N` gives the newest N events that match `cluster`, `by`, `kinds` and `since`. Alone it reads only the
/// deployment's last 1000 events; with `since` or `before` it reads the journal too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct EventsView {
    pub events: Vec<EventView>,
    /// Pass this as `after` in the next request. `null` if there has never been an event.
    pub next_after: Option<u64>,
    /// Number of requested events that are no longer retained. It is an upper bound: it ignores the filters, and a recovery of the
    /// record skips numbers.
    pub missed: u64,
    /// `true` if the node stopped before the newest event, even with an empty page. Ask again with `next_after`. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub more: bool,
    /// `true` if no token has the name or id in `by` now. Otherwise absent.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unknown_token: bool,
    /// `false` if the node that answers has no quorum, so that it may lack newer events. Ask another node. Older nodes leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quorum: Option<bool>,
    /// `true` if this node has no event with the number in `after` yet. If that lasts, the cursor is from another deployment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cursor_ahead: bool,
    /// With `last`: pass this as `before` to get the older events. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_before: Option<u64>,
}

/// A stream sends this at its start and every 5 s.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BeatView {
    /// The cursor to resume with. It also passes the events that the filters have left out. `null` if there has never been an event.
    pub after: Option<u64>,
    /// `false` if the node has no quorum, so that it may lack newer events. Connect to another node.
    pub quorum: bool,
    /// `true` if this node has no event with the cursor's number yet. If that lasts, the cursor is from another deployment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cursor_ahead: bool,
}

/// A stream sends this before the events that follow a gap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MissedView {
    /// The number of events that no reachable node has any more. It ignores the filters.
    pub missed: u64,
    /// The missing events have numbers above this one.
    pub after: u64,
    /// The missing events have numbers below this one.
    pub before: u64,
}

impl EventsView {
    /// At most `limit` of the record's events after `after`, of one cluster if asked so.
    pub fn new(record: &Record, after: Option<u64>, limit: usize, cluster: Option<ClusterId>) -> Self {
        let mut page = EventPage::new(after, None, limit);
        page.read_record(record, &|event| cluster.is_none() || event.cluster == cluster);
        page.view
    }
}

/// A page that is being read. It gets the events in order, and counts the numbers that are missing between them.
pub(crate) struct EventPage {
    pub(crate) view: EventsView,
    pub(crate) since: Option<WallTime>,
    limit: usize,
}

type Wanted<'a> = &'a dyn Fn(&EventRecord) -> bool;

impl EventPage {
    pub(crate) fn new(after: Option<u64>, since: Option<WallTime>, limit: usize) -> Self {
        let view = EventsView {
            events: Vec::new(),
            next_after: after,
            missed: 0,
            more: false,
            unknown_token: false,
            quorum: None,
            cursor_ahead: false,
            next_before: None,
        };
        Self { view, since, limit }
    }

    /// The first sequence number that has not been read.
    pub(crate) fn next(&self) -> u64 {
        self.view.next_after.map_or(0, |after| after.saturating_add(1))
    }

    /// Whether a long poll has nothing to tell yet.
    pub(crate) fn is_empty(&self) -> bool {
        self.view.events.is_empty() && self.view.missed == 0 && !self.view.more
    }

    pub(crate) fn read_record(&mut self, record: &Record, wanted: Wanted<'_>) {
        let first = record.events.partition_point(|event| event.sequence < self.next());
        self.read(record, record.events.range(first..).map(|event| &**event), wanted);
    }

    pub(crate) fn read<'a>(
        &mut self,
        record: &Record,
        events: impl Iterator<Item = &'a EventRecord>,
        wanted: Wanted<'_>,
    ) {
        for event in events {
            if self.view.more {
                return;
            }
            let Some(gap) = event.sequence.checked_sub(self.next()) else { continue };
            let is_recent = self.since.is_none_or(|since| event.at >= since);
            if is_recent && wanted(event) {
                if self.view.events.len() == self.limit {
                    self.view.more = true;
                    return;
                }
                self.view.events.push(EventView::new(record, event));
            }
            // A reader without a cursor or a time asks for the retained events only, and so misses none before them.
            if is_recent && (self.view.next_after.is_some() || self.since.is_some()) {
                let skipped = if event.kind == EventKind::QuorumRecovered { EVENTS_SKIPPED } else { 0 };
                self.view.missed += gap.saturating_sub(skipped);
            }
            self.view.next_after = Some(event.sequence);
        }
    }
}
