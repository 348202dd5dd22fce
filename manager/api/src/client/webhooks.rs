//! The client's calls for webhooks.

use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{IssuedWebhookView, WebhookView};
use crate::webhooks::{AddWebhook, ReplayWebhook, RotateWebhook, WebhookTestView};
use http::Method;

impl Client {
    pub async fn webhooks(&self) -> Result<Vec<WebhookView>, ClientError> {
        self.all("/v1/webhooks").await
    }
    pub async fn add_webhook(&self, asked: &AddWebhook) -> Result<IssuedWebhookView, ClientError> {
        self.post("/v1/webhooks", asked, None).await
    }
    pub async fn test_webhook(&self, webhook: &str) -> Result<WebhookTestView, ClientError> {
        self.post_slow(&format!("/v1/webhooks/{}/test", encode(webhook)), &serde_json::json!({})).await
    }
    pub async fn rotate_webhook(&self, webhook: &str, url: Option<String>) -> Result<IssuedWebhookView, ClientError> {
        self.post(&format!("/v1/webhooks/{}/rotate", encode(webhook)), &RotateWebhook { url }, None).await
    }
    pub async fn replay_webhook(&self, webhook: &str, asked: &ReplayWebhook) -> Result<WebhookView, ClientError> {
        self.post(&format!("/v1/webhooks/{}/replay", encode(webhook)), asked, None).await
    }
    pub async fn remove_webhook(&self, webhook: &str) -> Result<(), ClientError> {
        let path = format!("/v1/webhooks/{}", encode(webhook));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
