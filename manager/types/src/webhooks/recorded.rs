//! A webhook as the record holds it, and its changes.

use super::url::WebhookUrl;
use crate::ids::{AccessTokenId, WebhookId};
use crate::secret::Secret;
use crate::time::WallTime;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Each webhook costs the controller a task, and one connection while it sends.
pub const WEBHOOKS_MAX: usize = 100;
pub const KINDS_MAX: usize = 64;
/// After a rotation, messages carry the old secret's signature too for this long.
pub const OVERLAP: Duration = Duration::from_secs(24 * 3600);
/// Standard Webhooks' prefix of a signing secret. The rest is the key in base64.
pub const SECRET_PREFIX: &str = "whsec_";

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Webhook {
    pub id: WebhookId,
    pub name: String,
    /// Many receivers take the path or the query as a password.
    pub url: Secret,
    /// Whether an admin has allowed private addresses and plain HTTP.
    pub private: bool,
    /// The kinds of event to send. Empty for all.
    pub kinds: BTreeSet<String>,
    /// Limits the events to those of the cluster with this name. The name stays the same after a rollback.
    pub cluster: Option<String>,
    pub secret: Secret,
    pub previous: Option<PreviousSecret>,
    /// The token that made the webhook. The webhook has its scope, pauses when it expires, and is removed when it is revoked.
    pub token: AccessTokenId,
    pub created_at: WallTime,
    /// Whether the receiver has answered 410.
    pub disabled: bool,
    pub progress: Progress,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PreviousSecret {
    pub secret: Secret,
    pub until: WallTime,
}

/// How far the deliveries have come. The controller saves it now and then, and the next controller continues from it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Grows with each replay and each change of the URL. Progress from an earlier round is ignored.
    pub round: u32,
    /// The sequence number of the first event that is not dealt with.
    pub next: u64,
    pub delivered_at: Option<WallTime>,
    /// Set from a failed attempt to the next delivery.
    pub failing: Option<Failing>,
    /// When the last failure ended that had lasted long enough for a finding.
    pub recovered_at: Option<WallTime>,
    /// The number of messages that were given up because the receiver kept refusing them.
    pub skipped: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failing {
    pub since: WallTime,
    /// The last attempt's fault, such as `the receiver answered 503`. It has no text from the receiver.
    pub why: String,
}

/// Every change needs the record format [`crate::record::CONSOLE`]. `by` is the token that asked. The record checks its rights again,
/// because a revocation may have been recorded since the request was admitted.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WebhookChange {
    /// Adds a webhook whose first event is the one after its own `webhook_added`.
    Add(NewWebhook),
    /// Gives a webhook a new signing secret, and possibly a new URL.
    Rotate {
        id: WebhookId,
        secret: Secret,
        url: Option<Secret>,
        by: AccessTokenId,
    },
    /// Enables a webhook, and moves its cursor to `next` if that is given.
    Replay {
        id: WebhookId,
        next: Option<u64>,
        by: AccessTokenId,
    },
    Remove {
        id: WebhookId,
        by: AccessTokenId,
    },
    /// The receiver has answered 410.
    Disable {
        id: WebhookId,
        progress: Progress,
    },
    /// Saves the cursors. It makes no event, or each delivery would cause another.
    SaveProgress(BTreeMap<WebhookId, Progress>),
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NewWebhook {
    pub id: WebhookId,
    pub name: String,
    pub url: Secret,
    pub private: bool,
    pub kinds: BTreeSet<String>,
    pub cluster: Option<String>,
    pub secret: Secret,
    pub by: AccessTokenId,
}

/// Builds a signing secret from 256 random bits in hexadecimal. The 64 digits are valid base64, and receivers decode them to 48 bytes.
pub fn signing_secret(random: &Secret) -> Secret {
    Secret::new(format!("{SECRET_PREFIX}{}", random.expose()))
}

impl Failing {
    /// Whether the failure is worth a finding. A receiver that only restarts is back sooner.
    pub fn is_lasting(&self, now: WallTime) -> bool {
        self.since.plus(Duration::from_secs(30)) <= now
    }
}

impl Webhook {
    /// The secrets that sign a message now, the newest first.
    pub fn secrets(&self, now: WallTime) -> impl Iterator<Item = &Secret> {
        let previous = self.previous.iter().filter(move |previous| now < previous.until);
        std::iter::once(&self.secret).chain(previous.map(|previous| &previous.secret))
    }

    /// The part of the URL that may be shown.
    pub fn origin(&self) -> String {
        WebhookUrl::parse(self.url.expose()).map_or_else(|_| "an invalid URL".to_string(), |url| url.origin())
    }

    /// Whether the URL has a path or a query, which may be a password.
    pub fn has_secret_url(&self) -> bool {
        !WebhookUrl::parse(self.url.expose()).is_ok_and(|url| url.target.expose() == "/")
    }
}
