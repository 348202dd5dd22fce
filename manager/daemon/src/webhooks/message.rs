//! The messages that webhooks send, and their signatures, as Standard Webhooks 1.0 defines them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use pgstead_api::view::EventView;
use pgstead_types::webhooks::recorded::SECRET_PREFIX;
use pgstead_types::{DeploymentId, Secret, WallTime};
use ring::hmac;
use serde_json::{Value, json};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Message {
    /// The header `webhook-id`. It is the same in every attempt, so that a receiver can drop repetitions.
    pub(super) id: String,
    pub(super) body: String,
}

impl Message {
    fn new(deployment: DeploymentId, number: &str, kind: &str, at: &str, data: &Value) -> Self {
        let body = json!({ "type": kind, "timestamp": at, "deployment": deployment, "data": data });
        Self { id: format!("msg_{}_{number}", deployment.simple()), body: body.to_string() }
    }

    pub(super) fn of_event(deployment: DeploymentId, event: &EventView) -> Self {
        Self::new(deployment, &event.sequence.to_string(), event.kind.as_str(), &event.at, &json!(event))
    }

    /// Says that `missed` of the events between `after` and `before` are no longer kept.
    pub(super) fn of_gap(deployment: DeploymentId, after: u64, before: u64, missed: u64, now: WallTime) -> Self {
        let data = json!({ "missed": missed, "after": after, "before": before });
        Self::new(deployment, &format!("missed_{after}_{before}"), "events_missed", &now.to_string(), &data)
    }

    pub(super) fn of_test(deployment: DeploymentId, webhook: &str, now: WallTime) -> Self {
        let number = format!("test_{}", uuid::Uuid::now_v7().simple());
        let data = json!({ "message": format!("this is a test of webhook {webhook}") });
        Self::new(deployment, &number, "webhook_test", &now.to_string(), &data)
    }

    /// The headers of one attempt. `webhook-signature` has one signature for each secret.
    pub(super) fn headers<'a>(
        &self,
        secrets: impl Iterator<Item = &'a Secret>,
        now: WallTime,
    ) -> [(&'static str, String); 3] {
        let timestamp = now.0.div_euclid(1000).to_string();
        let signed = format!("{}.{timestamp}.{}", self.id, self.body);
        let signatures = secrets.filter_map(|secret| {
            let key = STANDARD.decode(secret.expose().strip_prefix(SECRET_PREFIX)?).ok()?;
            let signature = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), signed.as_bytes());
            Some(format!("v1,{}", STANDARD.encode(signature)))
        });
        let signatures = Vec::from_iter(signatures).join(" ");
        [("webhook-id", self.id.clone()), ("webhook-timestamp", timestamp), ("webhook-signature", signatures)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::webhooks::recorded::signing_secret;

    /// The Python library standardwebhooks has computed the expected signatures.
    #[test]
    fn each_secret_signs_the_id_the_time_and_the_body() {
        let message = Message { id: "msg_1".into(), body: r#"{"type":"é"}"#.into() };
        let secrets = ["5a", "0f"].map(|byte| signing_secret(&Secret::new(byte.repeat(32))));
        let [id, timestamp, signature] =
            message.headers(secrets.iter(), WallTime(1_700_000_000_999)).map(|(_, text)| text);
        assert_eq!((id.as_str(), timestamp.as_str()), ("msg_1", "1700000000"));
        assert_eq!(
            signature,
            "v1,y8RpCAJ5rFZK5tfh1nDkF4Tr6by6H1KpLyuO9VzTmfE= v1,i+bvd1dIL+0/jwvtwDVQw90j9gTi2cM2iOnLXJkTmQM="
        );
    }
}
