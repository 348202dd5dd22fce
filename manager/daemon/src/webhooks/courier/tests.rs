//! The order, the retries and the filters of deliveries, against a scripted receiver and a clock that only pauses move.

use super::*;
use futures::FutureExt;
use pgstead_api::fake::{APP, Fake};
use pgstead_types::access::audit::AuditChange;
use pgstead_types::access::tokens::{AccessChange, FOUNDING, Presented, Role, Scope};
use pgstead_types::record::Command;
use pgstead_types::record::notices::{FindingKey, Notice};
use pgstead_types::webhooks::recorded::{NewWebhook, WebhookChange};
use pgstead_types::{ClusterId, Finding, FindingCode, Secret};
use serde_json::Value;
use std::collections::VecDeque;
use std::sync::Mutex;

const PAGER: WebhookId = WebhookId::from_u128(1);

#[derive(Default)]
struct Script {
    /// The next statuses; 0 is no answer. After them, the receiver answers 200.
    statuses: VecDeque<u16>,
    /// The type of each message, and each pause.
    log: Vec<String>,
    ids: Vec<String>,
    now: WallTime,
}

#[async_trait]
impl Outside for Mutex<Script> {
    async fn post(&self, _: &Record, _: &Webhook, message: &Message) -> Answer {
        let mut script = self.lock().unwrap();
        script.log.push(serde_json::from_str::<Value>(&message.body).unwrap()["type"].as_str().unwrap().to_string());
        script.ids.push(message.id.clone());
        StatusCode::from_u16(script.statuses.pop_front().unwrap_or(200)).map_err(|_| "no answer".to_string())
    }
    async fn pause(&self, time: Duration) {
        let mut script = self.lock().unwrap();
        script.log.push(format!("{}s", time.as_secs()));
        script.now = script.now.plus(time);
    }
    fn now(&self) -> WallTime {
        self.lock().unwrap().now
    }
    fn on_progress(&self, _: WebhookId, _: &Progress) {}
}

struct Rig {
    fake: Arc<Fake>,
    script: Arc<Mutex<Script>>,
    courier: Courier,
    _news: watch::Sender<u64>,
}

impl Rig {
    /// A webhook of a token that expires after a day.
    fn new(scope: Scope, kinds: &[&str]) -> Self {
        let (fake, at) = (Fake::new(1), WallTime(0));
        fake.apply(&Command::BeginConsole { at }).unwrap();
        let token = fake.add_token("ci", Role::Owner, scope, Some(WallTime(86_400_000)));
        let new = NewWebhook {
            id: PAGER,
            name: "pager".into(),
            url: Secret::default(),
            private: false,
            kinds: kinds.iter().map(|kind| kind.to_string()).collect(),
            cluster: None,
            secret: Secret::default(),
            by: Presented::of(&token).id,
        };
        fake.apply(&Command::Webhook { at, change: WebhookChange::Add(new) }).unwrap();
        let (script, (sender, news)) = (Arc::new(Mutex::new(Script::default())), watch::channel(0));
        let progress = fake.record().webhooks[&PAGER].progress.clone();
        let courier = Courier { id: PAGER, progress, backend: fake.clone(), outside: script.clone(), news };
        Self { fake, script, courier, _news: sender }
    }

    fn note(&self, kind: &str, cluster: Option<ClusterId>) {
        let change = AuditChange::Note { kind: kind.into(), message: String::new(), cluster, action: None };
        self.fake.apply(&Command::Audit { at: WallTime(0), change }).unwrap();
    }

    /// Runs the courier until it waits for news, or ends. Returns what it did.
    fn run(&mut self, statuses: &[u16]) -> String {
        self.script.lock().unwrap().statuses = statuses.iter().copied().collect();
        let end = self.courier.run().now_or_never();
        let mut log = std::mem::take(&mut self.script.lock().unwrap().log);
        log.extend(end.map(|end| format!("{end:?}")));
        log.join(" ")
    }
}

#[test]
fn a_message_is_repeated_with_its_id_and_no_later_one_overtakes_it() {
    let mut rig = Rig::new(Scope::Deployment, &[]);
    ["a", "b"].into_iter().for_each(|kind| rig.note(kind, None));
    assert_eq!(rig.run(&[0, 503, 302, 429, 401, 204, 500]), "a 1s a 5s a 30s a 60s a 60s a b 1s b");
    let mut ids = rig.script.lock().unwrap().ids.clone();
    ids.dedup();
    assert_eq!(ids.len(), 2);
    assert_eq!((rig.courier.progress.next, rig.courier.progress.failing.clone()), (rig.fake.record().next_event, None));
    assert_eq!(rig.run(&[]), "");
}

#[test]
fn three_refusals_skip_a_message_and_gone_ends_the_deliveries_before_it() {
    let mut rig = Rig::new(Scope::Deployment, &[]);
    rig.note("a", None);
    assert_eq!(rig.run(&[400, 503, 413, 422]), "a 1s a 5s a 30s a");
    assert!(rig.courier.progress.skipped == 1 && rig.courier.progress.failing.is_some());
    ["b", "c", "d"].into_iter().for_each(|kind| rig.note(kind, None));
    assert_eq!(rig.run(&[200, 410]), "b c Gone");
    assert_eq!(rig.run(&[]), "c d");
}

#[test]
fn only_the_wanted_events_of_the_tokens_scope_are_sent_while_the_token_is_valid() {
    let mut rig = Rig::new(Scope::Cluster { ids: [APP].into() }, &["a", "b"]);
    for (kind, cluster) in [("a", None), ("a", Some(ClusterId::from_u128(4711))), ("b", Some(APP)), ("c", Some(APP))] {
        rig.note(kind, cluster);
    }
    assert_eq!(rig.run(&[]), "b");
    assert_eq!(rig.courier.progress.next, rig.fake.record().next_event);
    rig.script.lock().unwrap().now = WallTime(86_400_000);
    rig.note("a", Some(APP));
    assert_eq!(rig.run(&[]), "");
    let (id, at) = (rig.fake.record().webhooks[&PAGER].token, WallTime(0));
    let change = AccessChange::Rotate { id, secret_sha256: "11".into(), expires_at: None, by: FOUNDING };
    rig.fake.apply(&Command::Access { at, change }).unwrap();
    assert_eq!(rig.run(&[]), "a");
    rig.fake.apply(&Command::Access { at, change: AccessChange::Revoke { id, by: FOUNDING } }).unwrap();
    assert_eq!(rig.run(&[]), "Dismissed");
}

#[test]
fn events_that_are_no_longer_kept_are_told_as_missed() {
    let mut rig = Rig::new(Scope::Deployment, &[]);
    (0..pgstead_types::record::EVENTS_MAX + 7).for_each(|_| rig.note("a", None));
    let log = rig.run(&[]);
    assert!(log.starts_with("events_missed a a "), "{log}");
    assert_eq!(log.split(' ').count(), 1 + pgstead_types::record::EVENTS_MAX);
}

#[test]
fn a_webhook_is_told_of_failing_webhooks_only_if_it_has_not_failed_itself() {
    let mut rig = Rig::new(Scope::Deployment, &[]);
    let raise_and_clear = |rig: &Rig, since: i64| {
        let finding = Finding::warning(FindingCode::WebhookFailing, "");
        let cleared = Notice::FindingCleared { key: FindingKey::of(&finding) };
        let notices = vec![Notice::FindingRaised { finding, since: WallTime(since) }, cleared];
        rig.fake.apply(&Command::Notices { at: WallTime(since), notices }).unwrap();
    };
    rig.note("a", None);
    raise_and_clear(&rig, 30_000);
    assert_eq!(rig.run(&[0, 0, 0]), "a 1s a 5s a 30s a");
    raise_and_clear(&rig, 100_000);
    assert_eq!(rig.run(&[]), "finding_raised finding_cleared");
}
