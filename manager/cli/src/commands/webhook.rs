//! `pgstead webhook`: adds, lists, tests, rotates, replays and removes webhooks.

use super::event_kinds::warn_of_unknown;
use crate::args::WebhookCommands;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::IssuedWebhookView;
use pgstead_api::webhooks::{AddWebhook, ReplayWebhook};
use serde_json::json;

pub async fn run(command: &WebhookCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        WebhookCommands::Add { name, url, kinds, cluster, private } => {
            let asked = AddWebhook {
                name: name.clone(),
                url: url.read(screen.input)?.unwrap_or_default(),
                kinds: kinds.clone(),
                cluster: cluster.clone(),
                private: *private,
            };
            let advice = format!("Give it to the receiver, and run `pgstead webhook test {name}`.");
            hand_over(&client.add_webhook(&asked).await?, &advice, screen)?;
            warn_of_unknown(kinds, screen)
        }
        WebhookCommands::List => screen.show(&client.webhooks().await?, |all, width| render::webhooks(all, width)),
        WebhookCommands::Test { name } => {
            let tested = client.test_webhook(name).await?;
            if let Some(why) = &tested.error {
                return Err(Failure::failed(format!("the test message was not delivered: {why}")));
            }
            screen.show(&tested, |tested, _| {
                format!("the receiver answered {} after {} ms", tested.status.unwrap_or_default(), tested.took_ms)
            })
        }
        WebhookCommands::Rotate { name, url } => {
            let url = url.read(screen.input)?;
            let advice = "Give it to the receiver within 24 hours; the old secret signs the messages too until then.";
            hand_over(&client.rotate_webhook(name, url).await?, advice, screen)
        }
        WebhookCommands::Replay { name, after, since } => {
            let asked = ReplayWebhook { after: after.clone(), since: since.map(|time| time.to_string()) };
            screen.show(&client.replay_webhook(name, &asked).await?, |view, _| {
                format!("webhook {} continues with event {}", view.name, view.next_event)
            })
        }
        WebhookCommands::Remove { name } => {
            client.remove_webhook(name).await?;
            screen.show(&json!({ "removed": name }), |_, _| format!("webhook {name} is removed"))
        }
    }
}

fn hand_over(issued: &IssuedWebhookView, advice: &str, screen: &mut Screen<'_>) -> Result<(), Failure> {
    // Alone on standard output, so that a script can take it.
    screen.show(issued, |issued, _| issued.secret.clone())?;
    let view = &issued.webhook;
    screen.note(&format!(
        "\nWebhook {} sends to {}, and ends with the token {}. Its signing secret is shown only once. {advice}",
        view.name, view.origin, view.made_by
    ))
}
