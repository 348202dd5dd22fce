//! Webhooks as the API shows them. No view has a URL's path or query, and only the answer that makes a secret contains it.

use crate::schema::ToSchema;
use pgstead_types::record::Record;
use pgstead_types::webhooks::findings::WebhookState;
use pgstead_types::webhooks::recorded::Webhook;
use pgstead_types::{WallTime, WebhookId};
use serde::{Deserialize, Serialize};

/// A webhook, from `GET /v1/webhooks` (a page; role owner). Its progress is up to 10 seconds old.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebhookView {
    #[schema(value_type = String, format = "uuid")]
    pub id: WebhookId,
    pub name: String,
    /// The URL without its path and query, such as `https://hooks.example.com`.
    pub origin: String,
    /// Whether private addresses and plain HTTP are allowed.
    pub private: bool,
    /// The kinds of event that are sent. Empty for all.
    pub kinds: Vec<String>,
    /// The name of the only cluster whose events are sent; `null` for the token's whole scope.
    pub cluster: Option<String>,
    /// The name of the token that added it. The webhook has its scope, and ends with it.
    pub made_by: String,
    pub created_at: String,
    /// `active`, `failing` (the last attempt failed), `disabled` (the receiver answered 410) or `expired` (its token has).
    pub state: String,
    /// The sequence number of the first event that is not dealt with.
    pub next_event: u64,
    /// The number of events from `next_event` on. It is an upper bound, because it ignores the scope and the filters.
    pub behind: u64,
    /// The time of the last delivery; `null` if there was none.
    pub delivered_at: Option<String>,
    /// The time of the first failed attempt after the last delivery.
    pub failing_since: Option<String>,
    /// Why the last attempt has failed.
    pub error: Option<String>,
    /// The number of messages that were given up because the receiver kept refusing them.
    pub skipped: u64,
    /// After a rotation, the time until which messages carry the old secret's signature too.
    pub old_secret_expires_at: Option<String>,
}

impl WebhookView {
    pub(crate) fn new(record: &Record, webhook: &Webhook, now: WallTime) -> Self {
        let (tokens, progress) = (record.access_tokens(), &webhook.progress);
        let overlap_end = webhook.previous.as_ref().map(|previous| previous.until).filter(|until| now < *until);
        Self {
            id: webhook.id,
            name: webhook.name.clone(),
            origin: webhook.origin(),
            private: webhook.private,
            kinds: webhook.kinds.iter().cloned().collect(),
            cluster: webhook.cluster.clone(),
            made_by: tokens
                .by_id
                .get(&webhook.token)
                .map_or_else(|| webhook.token.to_string(), |token| token.name.clone()),
            created_at: webhook.created_at.to_string(),
            state: WebhookState::of(webhook, &tokens, now).as_str().to_string(),
            next_event: progress.next,
            behind: record.next_event.saturating_sub(progress.next),
            delivered_at: progress.delivered_at.map(|at| at.to_string()),
            failing_since: progress.failing.as_ref().map(|failing| failing.since.to_string()),
            error: progress.failing.as_ref().map(|failing| failing.why.clone()),
            skipped: progress.skipped,
            old_secret_expires_at: overlap_end.map(|until| until.to_string()),
        }
    }
}

/// A webhook with its new signing secret, shown only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct IssuedWebhookView {
    /// `whsec_` and the key in base64, as the libraries of Standard Webhooks take it.
    pub secret: String,
    pub webhook: WebhookView,
}
