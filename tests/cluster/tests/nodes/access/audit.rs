//! The audit on real nodes: senders, a repeated request after the controller's death, password reads without a quorum, and the journal.

use crate::https::{self, Answer};
use crate::support::{Bed, LATER, SOON};
use anyhow::{Context, ensure};
use pgstead_api::access::NewAccessToken;
use pgstead_api::client::EventQuery;
use pgstead_api::view::EventView;
use pgstead_types::access::tokens::Role;
use pgstead_types::record::OperationKind;

async fn new_token(bed: &Bed, name: &str, role: Role) -> anyhow::Result<String> {
    let asked = NewAccessToken { name: name.into(), role, cluster: None, project: None, ttl: None };
    Ok(bed.client()?.create_access_token(&asked).await?.secret)
}

/// `line` is a method and a path. It also serves as the request's key.
async fn ask(bed: &Bed, number: usize, token: &str, line: &str, body: &str) -> anyhow::Result<Answer> {
    let head = format!(
        "{line} HTTP/1.1\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\nIdempotency-Key: {}",
        line.replace(' ', ":")
    );
    https::send(bed, number, None, &head, body.as_bytes()).await
}

fn body_of(answer: &Answer) -> &str {
    answer.text.split_once("\r\n\r\n").map_or("", |(_, body)| body)
}

/// Waits until node `number` lists an event of this kind by this token.
async fn event_by(bed: &Bed, number: usize, by: &str, kind: &str) -> anyhow::Result<EventView> {
    let client = bed.client_of(number)?;
    let listed = async || {
        let query = EventQuery { by: Some(by), ..EventQuery::default() };
        let events = client.all_events(query).await.map_err(|error| error.to_string())?.events;
        events.iter().find(|event| event.kind == kind).cloned().ok_or_else(|| format!("{events:?}"))
    };
    bed.wait_for(&format!("an event {kind} by {by} is listed"), LATER, listed).await
}

fn journal_of(bed: &Bed, number: usize) -> Result<String, String> {
    let files = std::fs::read_dir(bed.node(number).data_dir().join("journal")).map_err(|error| error.to_string())?;
    Ok(files.flatten().filter_map(|file| std::fs::read_to_string(file.path()).ok()).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_are_audited_and_take_effect_once_while_controllers_die() -> anyhow::Result<()> {
    let mut bed = Bed::start(3).await?;
    bed.pgstead(&["cluster", "create", "app", "--members", "1"]).await?.output()?;
    let (ci, viewer) = (new_token(&bed, "ci", Role::Owner).await?, new_token(&bed, "dash", Role::Viewer).await?);
    // A controller whose node leads a cluster hands over to another node. Wait for that, so that no request below meets the handover.
    let controller = bed.settled_controller().await?;
    let [second, last] = bed.others(controller)[..] else { anyhow::bail!("three nodes") };

    // These requests are forwarded. A fork proposes from a task of its own.
    for (line, body) in [
        ("POST /v1/clusters/app/roles", r#"{"name": "etl", "password": "hunter2"}"#),
        ("POST /v1/clusters/app/forks", r#"{"name": "copy"}"#),
    ] {
        let answer = ask(&bed, last, &ci, line, body).await?;
        ensure!(answer.status < 300, "{answer:?}");
    }
    let done = event_by(&bed, last, "ci", "action_done").await?;
    ensure!(done.message == "create or alter role etl in app: done", "{done:?}");
    ensure!(done.by.as_ref().is_some_and(|by| by.address.as_deref() == Some("127.0.0.1")), "{done:?}");
    let said = bed.pgstead(&["events", "--by", "ci", "--since", "1h", "--cluster", "copy"]).await?.output()?;
    ensure!(said.contains("by ci from 127.0.0.1"), "{said}");

    // The client is taken to have lost this answer.
    let restart = "POST /v1/clusters/app/restart";
    let lost = ask(&bed, controller, &ci, restart, "").await?;
    ensure!(lost.status == 202, "{lost:?}");
    bed.kill_daemon(controller)?;
    let repeated = async || match ask(&bed, last, &ci, restart, "").await {
        Ok(answer) if answer.status < 500 => Ok(answer),
        other => Err(format!("{other:?}")),
    };
    let again = bed.wait_for("a new controller answers", LATER, repeated).await?;
    ensure!((again.status, body_of(&again)) == (202, body_of(&lost)), "{again:?}");
    let operations = bed.client_of(last)?.operations().await?;
    ensure!(operations.iter().filter(|one| one.kind == OperationKind::RestartCluster).count() == 1, "{operations:?}");

    // Without a quorum, the password is given. Its event and that of a refusal outlive the daemon.
    bed.kill_daemon(second)?;
    let read = "GET /v1/clusters/app/connection";
    let given: serde_json::Value = serde_json::from_str(body_of(&ask(&bed, last, &ci, read, "").await?))?;
    let password = given["password"].as_str().context("a password")?;
    ensure!(ask(&bed, last, &viewer, read, "").await?.status == 403);
    ensure!(ask(&bed, last, "not-a-token", read, "").await?.status == 401);
    let metrics = https::send(&bed, last, None, "GET /metrics HTTP/1.1", b"").await?.text;
    let value =
        |name: &str| metrics.lines().find(|line| line.starts_with(name)).and_then(|line| line.split(' ').nth(1));
    ensure!(value("pgstead_api_unknown_tokens_total") == Some("1"), "{metrics}");
    ensure!(value("pgstead_audit_waiting_events") == Some("2"), "{metrics}");
    bed.kill_daemon(last)?;
    for number in [last, second, controller] {
        bed.start_daemon(number)?;
    }
    let event = event_by(&bed, controller, "ci", "password_read").await?;
    ensure!(event.message.contains("role app") && event.cluster_name.as_deref() == Some("app"), "{event:?}");

    let is_written = async || match journal_of(&bed, controller)? {
        text if text.contains("request_refused") => Ok(text),
        text => Err(text),
    };
    let journal = bed.wait_for("the journal has the refusal", SOON, is_written).await?;
    for secret in [password, "hunter2", ci.as_str(), viewer.as_str(), "PRIVATE KEY"] {
        ensure!(!journal.contains(secret), "a secret is in the journal");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_gets_its_lost_journal_from_another_and_lists_more_than_the_record_has() -> anyhow::Result<()> {
    let mut bed = Bed::start(2).await?;
    let client = bed.client_of(1)?;
    // Each of these attempts makes two events: its intent and its failure.
    let attempts = async || {
        for _ in 0..130 {
            ensure!(client.drop_role("none", "etl").await.is_err());
        }
        anyhow::Ok(())
    };
    tokio::try_join!(attempts(), attempts(), attempts(), attempts())?;
    let newest = client.all_events(EventQuery::default()).await?;
    ensure!(newest.events.len() == 1000 && newest.events[0].sequence > 40, "{:?}", newest.events.first());
    bed.kill_daemon(2)?;
    std::fs::remove_dir_all(bed.node(2).data_dir().join("journal"))?;
    bed.start_daemon(2)?;
    let client = bed.client_of(2)?;
    let is_whole = async || {
        let all = client.all_events(EventQuery { after: Some(0), ..EventQuery::default() }).await;
        let all = all.map_err(|error| error.to_string())?;
        let is_consecutive = all.events.iter().zip(1..).all(|(event, sequence)| event.sequence == sequence);
        match is_consecutive && all.missed == 0 && all.next_after >= newest.next_after {
            true => Ok(()),
            false => Err(format!("{} events up to {:?}, {} missed", all.events.len(), all.next_after, all.missed)),
        }
    };
    bed.wait_for("the second node lists every event", LATER, is_whole).await?;
    let said = bed.pgstead(&["events", "--since", "1d"]).await?.output()?;
    ensure!(said.lines().count() > 1040 && said.contains("deployment_founded"), "{} lines", said.lines().count());
    Ok(())
}
