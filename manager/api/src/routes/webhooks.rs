//! `/v1/webhooks`: URLs to which the controller posts events. A token manages the webhooks of the tokens that it may revoke.

use crate::app::App;
use crate::backend::Rejected;
use crate::caller::Caller;
use crate::events::{EventFilter, parse_kinds, read_forward};
use crate::extract::{Asked, Body, OptionalBody, Params, find_cluster, parse_since};
use crate::masking::masked;
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::{EventPage, IssuedWebhookView, WebhookView};
use crate::webhooks::{AddWebhook, ReplayWebhook, RotateWebhook, WebhookTestView};
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::access::tokens::Scope;
use pgstead_types::record::Record;
use pgstead_types::spec::check_name;
use pgstead_types::webhooks::destination::{Allowed, check_url};
use pgstead_types::webhooks::recorded::{KINDS_MAX, NewWebhook, Webhook, WebhookChange, signing_secret};
use pgstead_types::webhooks::url::WebhookUrl;
use pgstead_types::{Secret, WallTime, WebhookId};
use std::collections::BTreeSet;

/// The webhooks of the tokens that the caller may revoke, its own included.
#[route(get, path = "/v1/webhooks", tag = "webhooks", operation_id = "listWebhooks", params(PageParams), responses(
    (status = 200, body = Page<WebhookView>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<WebhookView>>, Problem> {
    let (record, now) = (app.record(), WallTime::now());
    let all = record.webhooks_managed_by(caller.token).into_iter().map(|webhook| (webhook.id, webhook));
    cut(&page, all, |webhook| WebhookView::new(&record, webhook, now)).map(Json)
}

/// Adds a webhook. It has the scope of the caller's token, and ends with that token.
#[route(post, path = "/v1/webhooks", tag = "webhooks", operation_id = "addWebhook", request_body = AddWebhook, responses(
    (status = 201, body = IssuedWebhookView),
))]
async fn add(
    State(app): State<App>,
    caller: Caller,
    Body(asked): Body<AddWebhook>,
) -> Result<(StatusCode, Json<IssuedWebhookView>), Problem> {
    check_name("webhook name", &asked.name).map_err(Rejected::from)?;
    caller.check_admin_for(asked.private.then(|| "a private webhook".to_string()))?;
    let record = app.record();
    if caller.is_login(&record) {
        let why = "a webhook ends with its token, and a login lasts only hours; add the webhook with a lasting token";
        return Err(Problem::new(Code::Conflict, why));
    }
    let cluster = asked.cluster.as_deref().map(|name| {
        let visible = find_cluster(&record, name).ok().filter(|cluster| caller.sees(cluster.id));
        visible.map(|cluster| cluster.spec.name.clone()).ok_or_else(|| Problem::not_found("cluster", name))
    });
    let new = NewWebhook {
        id: WebhookId::from_uuid(uuid::Uuid::now_v7()),
        url: checked_url(&record, asked.url, Allowed::of(asked.private))?,
        name: asked.name,
        private: asked.private,
        kinds: checked_kinds(&asked.kinds)?,
        cluster: cluster.transpose()?,
        secret: signing_secret(&app.access().random_secret()),
        by: caller.token,
    };
    let (id, secret) = (new.id, new.secret.clone());
    app.webhooks().change_webhooks(WebhookChange::Add(new)).await?;
    Ok((StatusCode::CREATED, Json(issued(&app.record(), id, &secret)?)))
}

/// Sends a signed message of the type `webhook_test`, and waits up to 15 s for the receiver's answer.
#[route(post, path = "/v1/webhooks/{webhook}/test", tag = "webhooks", operation_id = "testWebhook",
    params(("webhook" = String, Path, description = "Name or id")), responses(
    (status = 200, body = WebhookTestView),
))]
async fn send_test(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
) -> Result<Json<WebhookTestView>, Problem> {
    let webhook = find_webhook(&app.record(), &caller, &asked)?;
    Ok(Json(app.webhooks().test_webhook(&webhook).await?))
}

/// Gives a webhook a new signing secret. For 24 hours, each message has a signature of the old secret too.
#[route(post, path = "/v1/webhooks/{webhook}/rotate", tag = "webhooks", operation_id = "rotateWebhook",
    params(("webhook" = String, Path, description = "Name or id")), request_body = Option<RotateWebhook>, responses(
    (status = 200, body = IssuedWebhookView),
))]
async fn rotate(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<RotateWebhook>,
) -> Result<Json<IssuedWebhookView>, Problem> {
    let record = app.record();
    let Webhook { id, private, .. } = find_webhook(&record, &caller, &asked)?;
    let url = body.url.map(|url| checked_url(&record, url, Allowed::of(private))).transpose()?;
    let secret = signing_secret(&app.access().random_secret());
    app.webhooks().change_webhooks(WebhookChange::Rotate { id, secret: secret.clone(), url, by: caller.token }).await?;
    issued(&app.record(), id, &secret).map(Json)
}

/// Makes a webhook send at once, from an earlier or later event if one is named. It also enables a disabled webhook.
#[route(post, path = "/v1/webhooks/{webhook}/replay", tag = "webhooks", operation_id = "replayWebhook",
    params(("webhook" = String, Path, description = "Name or id")), request_body = Option<ReplayWebhook>, responses(
    (status = 200, body = WebhookView),
))]
async fn replay(
    State(app): State<App>,
    caller: Caller,
    Asked(asked): Asked,
    OptionalBody(body): OptionalBody<ReplayWebhook>,
) -> Result<Json<WebhookView>, Problem> {
    let id = find_webhook(&app.record(), &caller, &asked)?.id;
    let next = first_to_send(&app, body).await?;
    app.webhooks().change_webhooks(WebhookChange::Replay { id, next, by: caller.token }).await?;
    let record = app.record();
    Ok(Json(WebhookView::new(&record, &find_webhook(&record, &caller, &asked)?, WallTime::now())))
}

/// Removes a webhook. Its waiting events are not sent.
#[route(delete, path = "/v1/webhooks/{webhook}", tag = "webhooks", operation_id = "removeWebhook",
    params(("webhook" = String, Path, description = "Name or id")), responses(
    (status = 204),
))]
async fn remove(State(app): State<App>, caller: Caller, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let id = find_webhook(&app.record(), &caller, &asked)?.id;
    app.webhooks().change_webhooks(WebhookChange::Remove { id, by: caller.token }).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn invalid(why: impl ToString) -> Problem {
    Problem::new(Code::Invalid, why.to_string())
}

fn find_webhook(record: &Record, caller: &Caller, asked: &str) -> Result<Webhook, Problem> {
    let is_named =
        |webhook: &&Webhook| webhook.name == asked || asked.parse().is_ok_and(|id: WebhookId| id == webhook.id);
    let found = record.webhooks_managed_by(caller.token).into_iter().find(is_named);
    found.cloned().ok_or_else(|| Problem::not_found("webhook", &masked(asked)))
}

fn checked_url(record: &Record, text: String, allowed: Allowed) -> Result<Secret, Problem> {
    let url = WebhookUrl::parse(&text).map_err(invalid)?;
    check_url(&url, allowed, &record.own_hosts()).map_err(invalid)?;
    Ok(Secret::new(text))
}

fn checked_kinds(kinds: &[String]) -> Result<BTreeSet<String>, Problem> {
    let parsed = if kinds.is_empty() { BTreeSet::new() } else { parse_kinds(&kinds.join(",")).map_err(invalid)? };
    if parsed.len() > KINDS_MAX {
        return Err(invalid(format!("kinds has more than {KINDS_MAX} entries; leave it out to get all kinds")));
    }
    Ok(parsed)
}

/// The sequence number at which a replay begins. `None` keeps the cursor.
async fn first_to_send(app: &App, asked: ReplayWebhook) -> Result<Option<u64>, Problem> {
    let end = app.record().next_event;
    match (asked.after.as_deref(), asked.since.as_deref()) {
        (None, None) => Ok(None),
        (Some(_), Some(_)) => Err(invalid("after and since exclude each other; give one of them")),
        (Some("now"), None) => Ok(Some(end)),
        (Some(text), None) => match text.parse::<u64>() {
            Ok(after) if after < end => Ok(Some(after + 1)),
            _ => Err(invalid(format!("after is not an event; expected a sequence number below {end}, or now"))),
        },
        (None, Some(text)) => {
            let since = parse_since(text, WallTime::now()).map_err(|why| invalid(format!("since: {why}")))?;
            let mut page = EventPage::new(None, Some(since), 1);
            read_forward(&**app, &EventFilter::of(Scope::Deployment), &mut page).await?;
            Ok(Some(page.view.events.first().map_or(page.next(), |event| event.sequence)))
        }
    }
}

fn issued(record: &Record, id: WebhookId, secret: &Secret) -> Result<IssuedWebhookView, Problem> {
    let changed =
        || Problem::new(Code::Conflict, "the webhook was rotated or removed meanwhile; check it, and try again");
    let webhook = record.webhooks.get(&id).filter(|webhook| webhook.secret == *secret).ok_or_else(changed)?;
    let webhook = WebhookView::new(record, webhook, WallTime::now());
    Ok(IssuedWebhookView { secret: secret.expose().to_string(), webhook })
}
