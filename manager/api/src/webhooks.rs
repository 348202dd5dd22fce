//! Requests about webhooks, and what the node must provide to answer them.

use crate::backend_answers::rejected::Rejected;
use crate::schema::ToSchema;
use async_trait::async_trait;
use pgstead_types::webhooks::recorded::{Webhook, WebhookChange};
use serde::{Deserialize, Serialize};

#[async_trait]
pub trait WebhookService: Send + Sync {
    async fn change_webhooks(&self, change: WebhookChange) -> Result<(), Rejected>;
    /// Sends one test message beside the events. It does not move the cursor.
    async fn test_webhook(&self, webhook: &Webhook) -> Result<WebhookTestView, Rejected>;
}

/// A webhook to add. It gets the events that the caller's token may read, from now on.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddWebhook {
    pub name: String,
    /// An `https://` URL. Its path and query are never shown again.
    pub url: String,
    /// The kinds of event to send. If absent or empty, all kinds.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    /// Sends only the events of this cluster, by name or id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Allows private addresses and plain HTTP. It needs the role admin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub private: bool,
}

/// Options for a webhook's new secret.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateWebhook {
    /// Replaces the URL too. Only the token that added the webhook, or an admin, may do that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
}

/// Where a webhook continues. With neither field, it continues with the first event that it has not delivered.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplayWebhook {
    /// Continues after the event with this sequence number. `now` gives up all waiting events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(pattern = "^(now|[0-9]{1,18})$")]
    pub after: Option<String>,
    /// Continues with the first event since this time: RFC 3339, or an age such as `2h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
}

/// The result of a test message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct WebhookTestView {
    /// Whether the receiver has answered with a status from 200 to 299.
    pub delivered: bool,
    /// The status of the receiver's answer; `null` if there was none. The answer's body is never shown.
    pub status: Option<u16>,
    /// Why the message was not delivered.
    pub error: Option<String>,
    pub took_ms: u64,
}
