//! The webhooks of a fake deployment. They are recorded, and nothing is ever sent.

use super::Fake;
use crate::backend::{Backend, Rejected};
use crate::webhooks::{WebhookService, WebhookTestView};
use async_trait::async_trait;
use pgstead_types::WallTime;
use pgstead_types::record::{CONSOLE, Command};
use pgstead_types::webhooks::recorded::{Webhook, WebhookChange};

#[async_trait]
impl WebhookService for Fake {
    async fn change_webhooks(&self, change: WebhookChange) -> Result<(), Rejected> {
        if !self.record().has_format(CONSOLE) {
            self.apply(&Command::BeginConsole { at: WallTime(0) })?;
        }
        Ok(self.apply(&Command::Webhook { at: WallTime::now(), change })?)
    }

    /// A receiver whose URL ends in `/down` answers 503.
    async fn test_webhook(&self, webhook: &Webhook) -> Result<WebhookTestView, Rejected> {
        let delivered = !webhook.url.expose().ends_with("/down");
        let error = (!delivered).then(|| "the receiver answered 503".to_string());
        Ok(WebhookTestView { delivered, status: Some(if delivered { 204 } else { 503 }), error, took_ms: 12 })
    }
}
