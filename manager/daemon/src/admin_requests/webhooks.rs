//! Records changes of webhooks, and sends their test messages.

use super::node_backend::NodeBackend;
use async_trait::async_trait;
use pgstead_api::backend::Rejected;
use pgstead_api::webhooks::{WebhookService, WebhookTestView};
use pgstead_types::WallTime;
use pgstead_types::record::{CONSOLE, Command};
use pgstead_types::webhooks::recorded::{Webhook, WebhookChange};

#[async_trait]
impl WebhookService for NodeBackend {
    async fn change_webhooks(&self, change: WebhookChange) -> Result<(), Rejected> {
        if !self.consensus.record().has_format(CONSOLE) {
            self.await_first_reports().await;
            self.ensure_format(CONSOLE, "a webhook").await?;
        }
        self.propose(Command::Webhook { at: WallTime::now(), change }).await.map(drop)
    }

    async fn test_webhook(&self, webhook: &Webhook) -> Result<WebhookTestView, Rejected> {
        let tested = self.webhook_sender.test(&self.consensus.record(), webhook).await;
        tested.ok_or_else(|| Rejected::Conflict {
            why: "too many tests of webhooks are running; try again in 15 s".into(),
        })
    }
}
