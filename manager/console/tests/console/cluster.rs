//! A cluster's summary and tabs, on invented deployments.

use crate::browser::Browser;
use crate::deployment::invent;
use crate::failover::Failover;
use crate::html::{assert_says, between, words};
use http::StatusCode;
use pgstead_api::Backend;
use pgstead_api::fake::{Fake, FleetState, PASSWORD};
use pgstead_api::view::Phase;
use pgstead_types::access::tokens::{Role, Scope};
use pgstead_types::record::event_data::Outage;
use pgstead_types::record::{EpochReason, PossibleLoss, Record};
use pgstead_types::report::PostgresSeen;
use pgstead_types::{Finding, FindingCode, Lsn, Tick, WallTime};
use std::sync::Arc;

const TABS: [&str; 10] =
    ["", "/queries", "/why", "/charts", "/backups", "/logs", "/settings", "/events", "/connect", "/databases"];
const PHASES: [Phase; 4] = [Phase::Electing, Phase::Chosen, Phase::Promoted, Phase::Confirmed];
const MINUTE_MS: i64 = 60_000;

async fn read(browser: &Browser, tab: &str) -> String {
    let answer = browser.get(&format!("/ui/clusters/orders{tab}")).await;
    assert_eq!(answer.status, StatusCode::OK, "{tab}: {}", answer.text);
    answer.text
}

async fn situation(browser: &Browser) -> String {
    between(&read(browser, "").await, "id=\"situation\"", "</section>").to_string()
}

/// A deployment in which the leader of `orders` fell silent `ago_ms` ago, and the failover has passed these phases.
fn failing_over(ago_ms: i64, phases: &[Phase], possible_loss: Option<PossibleLoss>) -> Arc<Fake> {
    let fake = invent(5, 6, FleetState::Healthy);
    let failover = Failover { silent_since: WallTime(WallTime::now().0 - ago_ms), possible_loss };
    phases.iter().for_each(|phase| failover.enter(&fake, *phase));
    fake
}

#[tokio::test]
async fn a_healthy_cluster_says_so_and_every_tab_is_small() {
    let fake = invent(200, 30, FleetState::Healthy);
    // These two sessions of the fake block others.
    fake.state().cancelled.extend([4711, 4802]);
    let browser = Browser::admin(&fake).await;
    assert_says(
        &situation(&browser).await,
        &["orders takes writes. No action is needed.", "fails No commit", "Healthy members 4 of 4"],
    );
    let forecast = ["If a host or a region fails now", "db1 : automatic failover; no commit is lost"];
    assert_says(&read(&browser, "").await, &forecast);
    let assets = browser.get("/ui/console.css").await.text.len() + browser.get("/ui/console.js").await.text.len();
    for tab in TABS {
        let began = Tick::now();
        let page = read(&browser, tab).await;
        println!("orders{tab}: {} bytes with the assets, {:?}", page.len() + assets, Tick::now().since(began));
        assert!(page.len() + assets < 150_000, "{tab}: {}", page.len());
        assert!(!page.contains(" style=") && !page.contains("Not shown: "), "{tab}");
        assert!(tab == "/settings" || !page.contains("<b>Unknown: </b>"), "{tab}: {page}");
    }
}

#[tokio::test]
async fn a_failover_is_told_step_by_step() {
    let said: [(&[&str], &str); 4] = [
        (
            &["A leader is being elected. No action is needed yet.", "3 of 4 members have promised", "lost Unknown"],
            "Electing",
        ),
        (&["orders-2 is taking over.", "orders-2 has every acknowledged commit.", "lost None"], "Chosen"),
        (&["It waits until enough standbys have the new timeline on disk."], "Promoted"),
        (&["orders-2 has taken over. Check 1 warning.", "No writes for 2.0 s", "Confirmed +2.00 s"], ""),
    ];
    for (passed, (expected, current)) in (1..).zip(said) {
        // A clock that is ahead keeps the failover young, however slow the test is.
        let browser = Browser::admin(&failing_over(-MINUTE_MS, &PHASES[..passed], None)).await;
        let card = situation(&browser).await;
        assert_says(&card, expected);
        assert_says(&card, &["db1 stopped reporting, and no standby heard from orders-1.", "Electing +1.61 s"]);
        let marked = card.split_once("aria-current=\"step\"").map_or("", |(_, rest)| between(rest, "<b>", "</b>"));
        assert_eq!(marked, current);
    }
    let page = read(&Browser::admin(&failing_over(9000, &PHASES, None)).await, "").await;
    let members = [
        "eu-central orders",
        "Old leader, silent for 1 s",
        "eu-west · 11 ms",
        "Why orders-2? orders-2 had the most WAL.",
    ];
    assert_says(&between(&page, "id=\"members\"", "</section>").replace("timeline 3", ""), &members);
    assert_says(
        &page,
        &["orders-4 promised at 16/B3741048 , 50 KiB behind", "Around the failover", "orders-1 (a copy), orders-2"],
    );
}

#[tokio::test]
async fn sessions_behind_a_lock_are_shown_beside_the_health() {
    let began = Tick::now();
    let page = read(&Browser::admin(&invent(5, 6, FleetState::Healthy)).await, "").await;
    assert_says(between(&page, "of-cluster", "</div>"), &["Healthy 3 sessions blocked"]);
    assert_says(&page, &["orders takes writes. Sessions wait for a lock.", "ago. Session 4711 blocks 3"]);
    // The invented statement is 47 s old, and ages while the test runs.
    let oldest_s = 48 + Tick::now().since(began).as_secs();
    let said = words(&page);
    assert!((47..=oldest_s).any(|age_s| said.contains(&format!("statement began {age_s} s ago."))), "{said}");
}

#[tokio::test]
async fn a_leader_that_leads_again_has_not_failed_over() {
    let fake = failing_over(9000, &PHASES, None);
    let mut record = Record::clone(&fake.record());
    let id = record.cluster_named("orders").unwrap().id;
    let of_orders = record.events.iter_mut().filter(|event| event.cluster == Some(id));
    for data in of_orders.filter_map(|event| Arc::make_mut(event).data.as_mut()) {
        if data.previous_leader.is_some() {
            data.member = data.previous_leader.clone();
        }
    }
    fake.reset_to(&Arc::new(record));
    let browser = Browser::admin(&fake).await;
    assert_says(&read(&browser, "").await, &["orders-1 leads again.", "The recovery was at", "Around the recovery"]);
    assert_says(&browser.get("/ui").await.text, &["orders recovered"]);
    let list = browser.get("/ui/clusters").await.text;
    assert_says(between(&list, "id=\"cluster-orders\"", "</tr>"), &["Recovered", "Recovery"]);
}

#[tokio::test]
async fn a_cluster_that_is_stopped_on_purpose_is_not_red() {
    use pgstead_types::record::Leadership;
    use pgstead_types::{OperationId, Position, Timeline};
    for state in ["Deleted", "Asleep", "Creating"] {
        let fake = invent(5, 6, FleetState::Healthy);
        let browser = Browser::admin(&fake).await;
        let mut record = Record::clone(&fake.record());
        let id = record.cluster_named("orders").unwrap().id;
        let cluster = record.clusters.get_mut(&id).unwrap();
        for member in cluster.members.keys() {
            let mut held = fake.state();
            let seen = held.observed.as_mut().unwrap().members.get_mut(member).unwrap();
            seen.report.postgres = PostgresSeen::Down { clean: None };
        }
        let (leader, checkpoint) =
            (cluster.leadership.leader().unwrap(), Position { timeline: Timeline(2), lsn: Lsn(1) });
        match state {
            "Asleep" => cluster.leadership = Leadership::Asleep { last: leader, checkpoint },
            "Creating" => {
                (cluster.creating, cluster.leadership) =
                    (Some(OperationId::from_u128(7)), Leadership::Chosen { leader });
            }
            _ => {}
        }
        fake.reset_to(&Arc::new(record));
        if state == "Deleted" {
            browser.api("POST", "/v1/clusters/orders/trash", Some(serde_json::json!({ "keep": "24h" }))).await;
        }
        let (map, list, page) = (browser.get("/ui").await, browser.get("/ui/clusters").await, read(&browser, "").await);
        assert_says(between(&page, "of-cluster", "</div>"), &[state]);
        let [map, list] = [&map.text, &list.text].map(|text| between(text, "id=\"cluster-orders\"", "</tr>"));
        for part in [map, list, between(&page, "id=\"members\"", "</section>")] {
            assert!(["bad", "warn", "to-cut"].iter().all(|class| !part.contains(class)), "{state}: {part}");
        }
        assert!(!words(map).contains("Standby"), "{state}: {map}");
    }
}

#[tokio::test]
async fn an_outage_is_never_understated() {
    // The times of the last writes, of the stop and of the lease's end, in seconds before the confirmation.
    let cases: [(_, _, &[&str]); 5] = [
        (
            EpochReason::PostgresEnded,
            [Some(53), Some(52), Some(43)],
            &["No writes for 53 s", "Lease expired", "The quorum was lost"],
        ),
        (EpochReason::PostgresEnded, [None, Some(43), Some(43)], &["No writes for at least 43 s", "Lease expired by "]),
        (
            EpochReason::PostgresEnded,
            [None; 3],
            &["at least 390 ms", "The start of the outage is unknown", "The cause is unknown"],
        ),
        (EpochReason::Forced, [None; 3], &["at least 390 ms", "The start of the outage is unknown"]),
        (EpochReason::NodeSilent, [Some(53), None, None], &["No writes for up to 53 s", "last seen taking writes"]),
    ];
    for (reason, times, expected) in cases {
        let fake = failing_over(9000, &PHASES, None);
        let mut record = Record::clone(&fake.record());
        let began = Arc::make_mut(record.events.iter_mut().rfind(|event| event.kind == "epoch_began").unwrap());
        let [last_served_at, stopped_at, lease_expired_at] =
            times.map(|time: Option<i64>| time.map(|seconds| WallTime(began.at.0 + 390 - seconds * 1000)));
        let data = began.data.as_mut().unwrap();
        (data.reason, data.outage) = (Some(reason), Outage { last_served_at, stopped_at, lease_expired_at });
        fake.reset_to(&Arc::new(record));
        assert_says(&situation(&Browser::admin(&fake).await).await, expected);
    }

    // The length of a past failover says nothing about an outage that lasts now.
    let fake = failing_over(9000, &PHASES, None);
    fake.state().observed = None;
    assert_says(&situation(&Browser::admin(&fake).await).await, &["That failover took 2.0 s"]);
}

#[tokio::test]
async fn a_standby_with_a_newer_report_is_not_drawn_ahead_of_its_leader() {
    let (fake, ahead) = (invent(5, 6, FleetState::Healthy), Lsn(0x77_0000_0077));
    for seen in fake.state().observed.as_mut().unwrap().members.values_mut() {
        if let PostgresSeen::Standby(standby) = &mut seen.report.postgres {
            standby.position.as_mut().unwrap().lsn = ahead;
        }
    }
    let page = read(&Browser::admin(&fake).await, "").await;
    assert!(!page.contains(&ahead.to_string()), "{page}");
}

#[tokio::test]
async fn a_failover_stays_for_an_hour_also_after_its_events_have_left_the_record() {
    let fake = failing_over(50 * MINUTE_MS, &PHASES, None);
    let mut record = Record::clone(&fake.record());
    let newest = record.events.pop_back().unwrap();
    fake.state().journal = record.events.drain(..).map(|event| (*event).clone()).collect();
    record.events.push_back(newest);
    fake.reset_to(&Arc::new(record));
    assert_says(&situation(&Browser::admin(&fake).await).await, &["orders-2 has taken over.", "50 min ago"]);

    let later = situation(&Browser::admin(&failing_over(61 * MINUTE_MS, &PHASES, None)).await).await;
    assert!(words(&later).contains("orders takes writes.") && !later.contains("steps"), "{later}");
}

#[tokio::test]
async fn a_loss_an_overdue_election_and_a_missing_quorum_are_never_green() {
    let lossy = failing_over(9000, &PHASES, Some(PossibleLoss { bytes: Some(8192) }));
    let page = read(&Browser::admin(&lossy).await, "").await;
    assert_says(
        &page,
        &["Commits may be lost.", "Acknowledged commits lost Possibly", "It lacks at least 8 KiB of WAL"],
    );

    let overdue = situation(&Browser::admin(&failing_over(2 * MINUTE_MS, &PHASES[..1], None)).await).await;
    assert_says(&overdue, &["A leader is being elected. It is overdue"]);

    let browser = Browser::admin(&invent(5, 6, FleetState::NoQuorum)).await;
    for tab in TABS {
        let page = read(&browser, tab).await;
        assert!(!page.contains("good\""), "{tab}: {page}");
        assert_says(&page, &["Switch over… The voters have no quorum"]);
    }
    assert_says(&situation(&browser).await, &["orders is not observed. Restore the quorum."]);
}

#[tokio::test]
async fn markup_in_queries_logs_findings_and_settings_stays_text() {
    let fake = invent(5, 6, FleetState::Healthy);
    let mut record = Record::clone(&fake.record());
    let id = record.cluster_named("orders").unwrap().id;
    record.clusters.get_mut(&id).unwrap().spec.settings.insert("application_name".into(), "<img src=x>".into());
    fake.reset_to(&Arc::new(record));
    fake.state()
        .observed
        .as_mut()
        .unwrap()
        .findings
        .push(Finding::error(FindingCode::LoginFails, "`<img src=x>` failed").on_cluster(id));
    let browser = Browser::admin(&fake).await;
    let escaped =
        [("", "&lt;img src=x&gt;"), ("/queries", "&lt;script&gt;"), ("/logs", "%&lt;b&gt;%"), ("/settings", "&lt;img")];
    for (tab, text) in escaped {
        let page = read(&browser, tab).await;
        let content = between(&page, "<main", "</main>");
        assert!(
            content.contains(text) && !content.contains("<img") && !content.contains("<script"),
            "{tab}: {content}"
        );
    }
    for tab in TABS {
        let odd = "%22%3E%3Cimg%20src%3Dx%3E";
        for path in [format!("{odd}{tab}"), format!("orders{tab}?member={odd}&since={odd}&before={odd}&after={odd}")] {
            let answer = browser.get(&format!("/ui/clusters/{path}")).await;
            assert!(
                !answer.status.is_server_error() && !between(&answer.text, "<main", "</main>").contains("<img"),
                "{path}"
            );
        }
    }
}

#[tokio::test]
async fn blockers_stand_above_their_waiters_and_missing_statistics_name_the_command() {
    let fake = invent(5, 6, FleetState::Healthy);
    let browser = Browser::admin(&fake).await;
    let page = read(&browser, "/queries").await;
    let pids = Vec::from_iter(page.split("<tr id=\"query-").skip(1).map(|row| &row[..4]));
    assert_eq!(pids[..4], ["4711", "4802", "4815", "4816"]);
    assert_says(&page, &["4711 blocks 3", "4815 , blocked by 4802", "End… session 4711", "18,204,551"]);
    fake.state().lacks_statements = true;
    assert_says(&read(&browser, "/queries").await, &["pgstead cluster update orders --set shared_preload_libraries="]);
}

#[tokio::test]
async fn only_an_owner_who_asks_sees_the_password_and_the_audit_has_it() {
    let fake = invent(5, 6, FleetState::Healthy);
    let operator = fake.add_token("ops", Role::Operator, Scope::Deployment, None);
    let reads = || fake.record().events.iter().filter(|event| event.kind == "password_read").count();
    let admin = Browser::admin(&fake).await;
    for tab in TABS {
        let page = read(&admin, tab).await;
        assert!(!page.contains(PASSWORD) && !page.contains("pass%2Fword") && !page.contains("cluster-key"), "{tab}");
    }
    let refused = Browser::logged_in(&fake, &operator).await.post("/ui/clusters/orders/connect", &[]).await;
    assert!(refused.status == StatusCode::FORBIDDEN && !refused.text.contains(PASSWORD));
    assert_eq!(reads(), 0);
    let shown = admin.post("/ui/clusters/orders/connect", &[]).await;
    assert!(shown.text.contains(PASSWORD) && !shown.text.contains("data-live"), "{}", shown.text);
    assert_eq!((reads(), shown.headers["cache-control"].to_str().unwrap()), (1, "no-store"));
}

#[tokio::test]
async fn a_viewer_sees_no_texts_of_clients_and_leaves_no_refusals_in_the_audit() {
    let fake = failing_over(9000, &PHASES, None);
    let billing = Scope::Cluster { ids: [fake.record().cluster_named("billing").unwrap().id].into() };
    let stranger = Browser::logged_in(&fake, &fake.add_token("other", Role::Owner, billing, None)).await;
    let viewer = Browser::logged_in(&fake, &fake.add_token("eyes", Role::Viewer, Scope::Deployment, None)).await;
    let events_before = fake.record().next_event;
    for tab in TABS {
        let page = read(&viewer, tab).await;
        assert!(!page.contains("UPDATE orders") && !page.contains("checkpoint starting"), "{tab}");
        assert_says(&page, &["Restart… This needs the role operator, and your token has viewer."]);
    }
    assert_eq!(fake.record().next_event, events_before);
    for tab in TABS {
        let page = stranger.get(&format!("/ui/clusters/orders{tab}")).await.text;
        assert!(!page.contains("orders-1") && !page.contains("orders-2"), "{tab}: {page}");
    }
}

#[tokio::test]
async fn a_cluster_that_is_gone_still_has_its_events_and_logs() {
    use pgstead_api::history::messages::{Holding, Subject};
    let fake = failing_over(9000, &PHASES, None);
    let mut record = Record::clone(&fake.record());
    let id = record.cluster_named("orders").unwrap().id;
    let member = record.clusters.remove(&id).unwrap().leader().unwrap().clone();
    fake.reset_to(&Arc::new(record));
    let (cluster_name, node_name, last) = ("orders".to_string(), "db2".to_string(), Some(WallTime::now()));
    let subject = Subject { cluster: id, cluster_name, member: member.id, member_name: member.name, node_name };
    fake.state().retired.push((member.node, Holding { subject, copy: false, last_sample: last, last_led: last }));
    let browser = Browser::admin(&fake).await;
    let summary = browser.get("/ui/clusters/orders").await;
    assert_eq!(summary.status, StatusCode::NOT_FOUND);
    assert_eq!(
        words(between(&summary.text, "aria-label=\"Cluster\">", "</nav>")),
        "Summary Why slow Charts Backups Logs Events"
    );
    assert_says(&read(&browser, "/events").await, &["orders-2 leads in epoch 2"]);
    assert_says(&read(&browser, "/logs").await, &["from db2", "checkpoint starting"]);
}

#[tokio::test]
async fn a_standby_cluster_shows_its_source_and_its_followers_and_no_outage() {
    use pgstead_types::record::{Following, Leadership, RepositorySource, Source};
    let fake = invent(5, 6, FleetState::Healthy);
    assert!(!read(&Browser::admin(&fake).await, "").await.contains("Moving data"));
    let mut record = Record::clone(&fake.record());
    let id = record.cluster_named("orders").unwrap().id;
    let cluster = record.clusters.get_mut(&id).unwrap();
    let source = RepositorySource { repository: "far".into(), cluster: id, name: "shop".into(), delay_ms: 0 };
    cluster.following = Some(Following::of(Source::Repository(source)));
    cluster.leadership = Leadership::Following { head: cluster.leadership.leader().unwrap() };
    let follower = pgstead_types::followers::Follower {
        certificate_pem: String::new(),
        ca_pem: String::new(),
        added_at: WallTime(0),
    };
    cluster.followers.all.insert("dr".into(), follower);
    fake.reset_to(&Arc::new(record));
    let page = read(&Browser::admin(&fake).await, "").await;
    assert_says(
        &page,
        &["orders is a standby cluster.", "Head orders-1", "Standby of shop", "Follower dr Disconnected"],
    );
    assert!(!page.contains("has no leader") && !page.contains("change of leader is under way"), "{page}");
}
