//! The findings about webhooks. They follow from the record alone, so a new controller has them at once.

use super::recorded::Webhook;
use crate::access::tokens::Tokens;
use crate::codes::FindingCode;
use crate::finding::Finding;
use crate::time::WallTime;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WebhookState {
    Active,
    /// The last attempt has failed.
    Failing,
    /// The receiver has answered 410.
    Disabled,
    /// The webhook's token has expired.
    Expired,
}

impl WebhookState {
    pub fn of(webhook: &Webhook, tokens: &Tokens, now: WallTime) -> Self {
        match () {
            () if tokens.by_id.get(&webhook.token).is_none_or(|token| token.has_expired(now)) => Self::Expired,
            () if webhook.disabled => Self::Disabled,
            () if webhook.progress.failing.is_some() => Self::Failing,
            () => Self::Active,
        }
    }

    pub fn sends(self) -> bool {
        matches!(self, Self::Active | Self::Failing)
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Failing => "failing",
            Self::Disabled => "disabled",
            Self::Expired => "expired",
        }
    }
}

pub fn finding(webhook: &Webhook, tokens: &Tokens, now: WallTime) -> Option<Finding> {
    let name = &webhook.name;
    match WebhookState::of(webhook, tokens, now) {
        WebhookState::Active => None,
        WebhookState::Failing => {
            let failing = webhook.progress.failing.as_ref().filter(|failing| failing.is_lasting(now))?;
            let text = format!("webhook {name} has delivered nothing since {}: {}", failing.since, failing.why);
            Some(Finding::warning(FindingCode::WebhookFailing, text))
        }
        WebhookState::Disabled => {
            let text = format!(
                "webhook {name} is disabled, because its receiver answered 410. `pgstead webhook replay {name}` enables it again"
            );
            Some(Finding::warning(FindingCode::WebhookStopped, text))
        }
        WebhookState::Expired => {
            let token = tokens.by_id.get(&webhook.token).map_or("?", |token| token.name.as_str());
            let text = format!(
                "webhook {name} sends nothing, because its token has expired. It continues after `pgstead access rotate {token}`"
            );
            Some(Finding::warning(FindingCode::WebhookStopped, text))
        }
    }
}
