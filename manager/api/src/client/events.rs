//! The client's calls for events.

use super::answer::parse;
use super::{ANSWER_TIMEOUT, Ask, Client, ClientError, https};
use crate::page::LIMIT_MAX;
use crate::percent::encode;
use crate::view::EventsView;
use pgstead_types::WallTime;
use std::time::Duration;

/// The events to list. Without `after`, `by` and `since`, a node reads only the last 1000 events.
#[derive(Clone, Copy, Debug, Default)]
pub struct EventQuery<'a> {
    pub after: Option<u64>,
    pub cluster: Option<&'a str>,
    /// The name or id of a token.
    pub by: Option<&'a str>,
    pub since: Option<WallTime>,
    /// Kinds of events, separated by commas.
    pub kinds: Option<&'a str>,
}

impl Client {
    /// Events after `after`. With `wait` (up to 60 s) the answer comes with the next one or when the time is over.
    pub async fn events(
        &self,
        after: Option<u64>,
        cluster: Option<&str>,
        wait: Duration,
    ) -> Result<EventsView, ClientError> {
        self.event_page(EventQuery { after, cluster, ..EventQuery::default() }, wait).await
    }

    /// One page of events. `wait` is as for [`Client::events`].
    pub async fn event_page(&self, query: EventQuery<'_>, wait: Duration) -> Result<EventsView, ClientError> {
        let given = [
            query.after.map(|after| format!("&after={after}")),
            query.cluster.map(|cluster| format!("&cluster={}", encode(cluster))),
            query.by.map(|by| format!("&by={}", encode(by))),
            query.since.map(|since| format!("&since={}", encode(&since.to_string()))),
            query.kinds.map(|kinds| format!("&kinds={}", encode(kinds))),
        ];
        let given: String = given.into_iter().flatten().collect();
        let path = format!("/v1/events?limit={LIMIT_MAX}&wait={}ms{given}", wait.as_millis());
        parse(self.answer(Ask { timeout: ANSWER_TIMEOUT + wait, ..Ask::get(&path) }).await?)
    }

    /// Sends the following requests to the next server that accepts a connection. A node without a quorum still answers, with old events.
    pub async fn use_next_server(&self) {
        let present = self.kept.lock().await.as_ref().map_or(0, |(place, _)| *place);
        for turn in 1..self.servers.len() {
            let place = (present + turn) % self.servers.len();
            if let Ok(sender) = https::connect(&self.servers[place], &self.tls()).await {
                *self.kept.lock().await = Some((place, sender));
                return;
            }
        }
    }

    /// All pages, up to the newest event.
    pub async fn all_events(&self, query: EventQuery<'_>) -> Result<EventsView, ClientError> {
        let mut all = self.event_page(query, Duration::ZERO).await?;
        while all.more {
            let mut page = self.event_page(EventQuery { after: all.next_after, ..query }, Duration::ZERO).await?;
            all.events.append(&mut page.events);
            all = EventsView { events: all.events, missed: all.missed + page.missed, ..page };
        }
        Ok(all)
    }
}
