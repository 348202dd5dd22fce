//! Commands as typed, against a fake deployment over real TLS.

use crate::EXIT_CODES;
use crate::args::{Commands, GlobalArgs, NodeCommands};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::screen::Screen;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use pgstead_api::Backend;
use pgstead_api::client::{Client, Profile};
use pgstead_api::fake::{APP, Ca, Fake, PASSWORD, TOKEN, ca, member, node, serve};
use pgstead_types::record::{ClusterChange, Command, EpochReason};
use pgstead_types::report::Working;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Epoch, Finding, FindingCode, OperationId, Secret, Step, WallTime};
use std::sync::Arc;
use std::time::Duration;

mod access;
mod addresses;
mod advice;
mod apply;
mod autoscale;
mod balancer;
mod by_hand;
mod dry_runs;
mod edges;
mod events;
mod findings;
mod gateway_keys;
mod history;
mod images;
mod lines;
mod patience;
mod pause;
mod ports;
mod projects;
mod queries;
mod runtimes;
mod sessions;
mod shared_port;
mod top;
mod undo;
mod updates;
mod webhooks;

/// As the binary composes it.
#[derive(Parser, Debug)]
#[command(name = "pgstead", after_help = EXIT_CODES)]
struct Line {
    #[command(flatten)]
    global: GlobalArgs,
    #[command(subcommand)]
    command: All,
}
#[derive(Subcommand, Debug)]
enum All {
    #[command(flatten)]
    Remote(Commands),
    /// Nodes
    #[command(subcommand)]
    Node(NodeAll),
}
#[derive(Subcommand, Debug)]
enum NodeAll {
    /// Stands for what the daemon adds
    Run,
    #[command(flatten)]
    Remote(NodeCommands),
}

struct Deployment {
    fake: Arc<Fake>,
    ca: Ca,
    server: String,
}

struct Said {
    result: Result<(), Failure>,
    out: String,
    err: String,
}

impl Said {
    fn exit(&self) -> Exit {
        self.result.as_ref().unwrap_err().exit
    }
    fn json(&self) -> serde_json::Value {
        serde_json::from_str(&self.out).unwrap_or_else(|_| panic!("not JSON: {}{:?}", self.out, self.result))
    }
}

async fn deployment() -> Deployment {
    let (fake, ca) = (Fake::new(1), ca());
    let server = serve(&fake, &ca).await;
    Deployment { fake, ca, server }
}

impl Deployment {
    fn profile(&self, token: &str) -> Profile {
        let servers = vec![self.server.clone()];
        Profile { servers, named: Vec::new(), ca_pem: self.ca.pem.clone(), token: Secret::new(token) }
    }
    fn client(&self) -> Client {
        Client::new(&self.profile(TOKEN)).unwrap()
    }
    async fn type_in(&self, line: &str, answer: Option<&str>) -> Said {
        self.type_as(TOKEN, line, answer).await
    }
    async fn type_as(&self, token: &str, line: &str, answer: Option<&str>) -> Said {
        let words = std::iter::once("pgstead").chain(line.split_whitespace());
        let matches = crate::with_spellings(Line::command()).try_get_matches_from(words).unwrap();
        let mut parsed = Line::from_arg_matches(&matches).unwrap();
        parsed.global.rehearses = crate::is_rehearsed(&matches);
        let client = Client::new(&self.profile(token)).unwrap();
        let (mut out, mut err) = (Vec::new(), Vec::new());
        let mut input = answer.unwrap_or("").as_bytes();
        let mut screen = Screen {
            output: parsed.global.output,
            out: &mut out,
            err: &mut err,
            input: &mut input,
            asks: answer.is_some(),
            rehearses: false,
            draws: false,
            width: 100,
        };
        let asked = match &parsed.command {
            All::Remote(command) => crate::Asked::Top(command),
            All::Node(NodeAll::Remote(command)) => crate::Asked::Node(command),
            All::Node(NodeAll::Run) => panic!("the daemon's"),
        };
        let result = asked.run(&parsed.global, &client, std::path::Path::new(""), &mut screen).await;
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Said { result, out: text(out), err: text(err) }
    }
    async fn run(&self, line: &str) -> Said {
        self.type_in(line, None).await
    }
}

#[test]
fn the_arguments_hold_together_and_every_command_has_a_help() {
    Line::command().debug_assert();
    fn check(command: &clap::Command) {
        for sub in command.get_subcommands() {
            assert!(sub.get_about().is_some(), "{} has no help", sub.get_name());
            check(sub);
        }
    }
    check(&Line::command());
    let help = Line::command().render_help().to_string();
    assert!(help.contains("waited in vain") && help.contains("PGSTEAD_PROFILE"), "{help}");
}

#[test]
fn wrong_arguments_are_refused_with_what_was_expected() {
    let refused = |line: &str| {
        Line::try_parse_from(std::iter::once("pgstead").chain(line.split_whitespace())).unwrap_err().to_string()
    };
    assert!(refused("cluster create app --set max_connections").contains("NAME=VALUE"));
    assert!(refused("cluster switchover app --at yesterday").contains("is not a time"));
    assert!(refused("token create --ttl 5").contains("with a unit"));
    assert!(refused("operation show x").contains("expected a UUID"));
    assert!(refused("cluster restart app --no-wait --timeout 5s").contains("cannot be used with"));
}

#[test]
fn a_command_that_asks_nothing_takes_yes() {
    for line in ["pgstead cluster restart app --yes", "pgstead cluster recover app --table orders --before-drop --yes"]
    {
        assert!(Line::try_parse_from(line.split_whitespace()).is_ok(), "{line}");
    }
}

#[tokio::test]
async fn a_wait_warns_once_of_a_step_that_keeps_failing() {
    for (attempt, warnings) in [(1, 0), (4, 1)] {
        let all = deployment().await;
        let error = Some("timed out".to_string());
        let working = Working { step: Step::Clone, elapsed_ms: 0, attempt, percent: None, error };
        all.fake.state().observed.as_mut().unwrap().members.get_mut(&member(3)).unwrap().report.working = Some(working);
        let said = all.run("cluster restart app --timeout 50ms").await;
        let count = said.err.matches("\"clone\" of app-3 keeps failing: timed out").count();
        assert_eq!((said.exit(), count), (Exit::InVain, warnings), "{}", said.err);
    }
}

#[tokio::test]
async fn a_deletion_needs_the_name_typed_or_yes() {
    let all = deployment().await;
    let silent = all.run("cluster delete app").await;
    assert_eq!(silent.exit(), Exit::Usage);
    let wrong = all.type_in("cluster delete app --no-wait", Some("ap\n")).await;
    assert_eq!(wrong.exit(), Exit::Refused);
    assert!(wrong.err.contains("3 members") && wrong.err.contains("undelete app"), "{}", wrong.err);
    let wrong = all.type_in("cluster delete app --purge --no-wait", Some("ap\n")).await;
    assert_eq!(wrong.exit(), Exit::Refused);
    assert!(wrong.err.contains("3 members and all their data"), "{}", wrong.err);
    assert_eq!(all.fake.record().clusters[&APP].lifecycle, pgstead_types::record::Lifecycle::Active);
    let right = all.type_in("cluster delete app --no-wait", Some("app\n")).await;
    right.result.unwrap();
    assert_ne!(all.fake.record().clusters[&APP].lifecycle, pgstead_types::record::Lifecycle::Active);
    let again = all.run("cluster delete app --yes --no-wait").await;
    assert_eq!(again.exit(), Exit::Refused, "{:?}", again.result);
}

#[tokio::test]
async fn creating_waits_for_the_end_and_says_how_to_connect() {
    let all = deployment().await;
    let fake = all.fake.clone();
    let ended = tokio::spawn(async move {
        let mut revision = fake.watch_revision();
        let is_new = |fake: &Fake| fake.record().cluster_named("other").and_then(|cluster| cluster.creating);
        let operation = loop {
            if let Some(operation) = is_new(&fake) {
                break operation;
            }
            revision.changed().await.unwrap();
        };
        fake.apply(&Command::EndOperation { at: WallTime(0), operation, failure: None }).unwrap();
    });
    let said = all.run("cluster create other --members 1 --set work_mem=8MB").await;
    ended.await.unwrap();
    said.result.unwrap();
    assert!(said.out.contains("pgstead cluster connection other"), "{}", said.out);
    let record = all.fake.record();
    assert_eq!(record.cluster_named("other").unwrap().spec.settings["work_mem"], "8MB");
}

#[tokio::test]
async fn work_that_fails_or_outlasts_the_wait_ends_with_its_own_code() {
    let all = deployment().await;
    let said = all.run("cluster restart app --timeout 50ms").await;
    assert_eq!(said.exit(), Exit::InVain);
    let message = said.result.unwrap_err().message;
    assert!(message.contains("goes on") && message.contains("pgstead operation wait"), "{message}");
    assert!(said.err.contains("0 of 3 members restarted"), "progress is told: {}", said.err);
    all.fake.change(ClusterChange::EndRestart { failure: Some("app-2 did not come back".into()) }).unwrap();
    let id = all.fake.record().operations.keys().next_back().copied().unwrap();
    let failed = all.run(&format!("operation wait {id}")).await;
    assert_eq!(failed.exit(), Exit::Failed);
    assert!(failed.result.unwrap_err().message.contains("app-2 did not come back"));
}

#[tokio::test]
async fn every_kind_of_no_has_its_exit_code() {
    let all = deployment().await;
    assert_eq!(all.run("cluster show nope").await.exit(), Exit::NotFound);
    assert_eq!(all.run(&format!("operation show {}", OperationId::from_u128(7))).await.exit(), Exit::NotFound);
    assert_eq!(all.run("cluster create app --no-wait").await.exit(), Exit::Refused);
    assert_eq!(all.run("cluster create App").await.exit(), Exit::Usage);
    assert_eq!(all.run("cluster create b --set fsync=off").await.exit(), Exit::Usage);
    assert_eq!(all.run("node remove n2").await.exit(), Exit::Refused);
    all.fake.state().controller = None;
    assert_eq!(all.run("cluster restart app").await.exit(), Exit::Unreachable);
    let nobody = Deployment { server: "https://127.0.0.1:1".into(), fake: all.fake.clone(), ca: ca() };
    assert_eq!(nobody.run("status").await.exit(), Exit::Unreachable);
}

#[tokio::test]
async fn lists_and_single_things_come_as_tables_or_as_the_apis_json() {
    let all = deployment().await;
    for (line, expected) in [
        ("status", "3 of 3 nodes reachable, controller on n1"),
        ("cluster list", "app-1 leads and every standby streams"),
        ("cluster show app", "every acknowledged commit is on 2 disks"),
        ("cluster show app", "2 of members, 1 of users; each may keep 4.0 GiB of WAL (automatic)"),
        ("cluster show app", "logical (pgoutput)"),
        ("member list", "4.0 KiB"),
        ("member list --cluster app", "streaming"),
        ("volume list", "present"),
        ("snapshot list", "no snapshots"),
        ("snapshot create app --keep 12h", "app-1"),
        ("snapshot list --cluster app", "app-1"),
        ("placement explain app", "one more member of app"),
        ("placement explain --members 2", "chosen first, and leads first"),
        ("operation list", "create cluster"),
        ("node list", "n3.example:7480"),
        ("node show n2", "region local, zone z2"),
        ("node show n1", "nvme (lvm, class nvme): fine, 300.0 GiB of 900.0 GiB used, 600.0 GiB free, metadata 13"),
        ("node show n1", "disks (dir, class hdd): fine"),
        ("events --cluster app", "leader_confirmed"),
        ("token create --ttl 30m", "join-me"),
        ("cluster connection app", "target_session_attrs=read-write"),
    ] {
        let said = all.run(line).await;
        assert!(said.out.contains(expected), "{line}: {}{:?}", said.out, said.result);
        let json = all.run(&format!("{line} --output json")).await.json();
        assert!(json.is_object() || json.is_array(), "{line}");
    }
    let shown = all.run("cluster show app --output json").await.json();
    assert_eq!((&shown["health"], &shown["rpo"]["state"]), (&"healthy".into(), &"zero".into()));
    assert_eq!(all.run("cluster connection app --ca").await.out, "cluster-ca\n");
    assert!(!all.run("cluster show app --output json").await.out.contains(PASSWORD));
    let begun = all.run("cluster switchover app --to app-2 --no-wait --output json").await.json();
    assert!(begun["operation"].is_string());
}

#[tokio::test]
async fn a_volume_that_no_member_has_is_removed_by_typing_its_nodes_name() {
    let all = deployment().await;
    let orphan = pgstead_api::fake::orphan();
    all.fake.state().observed.as_mut().unwrap().storage.values_mut().next().unwrap().orphans.push(orphan.clone());
    let listed = all.run("volume list").await;
    assert!(listed.out.contains("orphaned"), "{}", listed.out);
    let line = format!("volume remove {}", orphan.id);
    assert_eq!(all.run(&line).await.exit(), Exit::Usage, "nobody can be asked");
    all.run(&format!("{line} --yes")).await.result.unwrap();
    assert_eq!(all.run(&line).await.exit(), Exit::Refused);
    assert_eq!(all.run(&format!("{line} --yes")).await.exit(), Exit::Refused);
}

#[tokio::test]
async fn a_copy_that_takes_longer_than_an_answer_is_waited_for_and_shown() {
    let all = deployment().await;
    let copying =
        Finding::info(FindingCode::Copying, "its data is being copied: 42 %").on_cluster(APP).on_member(member(1));
    all.fake.state().observed.as_mut().unwrap().findings.push(copying);
    for line in ["snapshot create app", "cluster fork app twin --no-wait"] {
        all.fake.state().late = vec![Duration::ZERO, Duration::from_millis(1500)];
        let said = all.run(line).await;
        said.result.as_ref().unwrap();
        assert!(said.err.contains("app-1: its data is being copied: 42 %"), "{line}: {}", said.err);
        let asked = std::mem::take(&mut all.fake.state().asked_by);
        assert!(asked.len() == 3 && asked.iter().all(|id| *id == asked[0]), "{line}: {asked:?}");
    }
}

#[tokio::test]
async fn an_election_shows_its_reason() {
    let all = deployment().await;
    let reason = EpochReason::NodeLost;
    all.fake
        .change(ClusterChange::BeginEpoch { epoch: Epoch(2), reason, preferred: None, shutdown_checkpoint: None })
        .unwrap();
    let said = all.run("cluster show app").await;
    assert!(said.out.contains("none: election open because of node lost, epoch 2"), "{}", said.out);
}

#[tokio::test]
async fn a_dry_run_names_everything_that_blocks_and_changes_nothing() {
    let all = deployment().await;
    let clear = all.run("cluster switchover app --dry-run").await;
    clear.result.as_ref().unwrap();
    insta::assert_snapshot!("dry_run_clear", clear.out);
    all.fake.state().in_the_way = vec![
        Finding::error(FindingCode::TargetAway, "the node of app-2 does not answer"),
        Finding::warning(FindingCode::LongTransactions, "2 transactions would be ended"),
    ];
    let blocked = all.run("cluster switchover app --to app-2 --dry-run").await;
    assert_eq!(blocked.exit(), Exit::Refused);
    insta::assert_snapshot!("dry_run_blocked", blocked.out);
    all.fake.state().in_the_way.remove(0);
    assert_eq!(all.run("cluster switchover app --dry-run").await.exit(), Exit::Refused);
    all.run("cluster switchover app --dry-run --accept-loss").await.result.unwrap();
    assert!(all.fake.record().clusters[&APP].switchover.is_none());
}

#[tokio::test]
async fn a_switchover_is_scheduled_shown_and_taken_back() {
    let all = deployment().await;
    let at = WallTime::now().plus(std::time::Duration::from_secs(3600));
    let said = all.run(&format!("cluster switchover app --to app-2 --at {at}")).await;
    assert!(said.out.contains("scheduled: it begins between"), "{}{:?}", said.out, said.result);
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("switchover to app-2 between"), "{shown}");
    assert_eq!(all.run(&format!("cluster switchover app --at {at}")).await.exit(), Exit::Refused);
    all.run("cluster switchover app --cancel").await.result.unwrap();
    assert_eq!(all.run("cluster switchover app --cancel").await.exit(), Exit::Refused);
    assert_eq!(all.run("cluster switchover app --at 2020-01-01T00:00:00Z").await.exit(), Exit::Usage);
    assert_eq!(all.run("cluster switchover app --in-window").await.exit(), Exit::Refused, "it has no window");
    assert_eq!(all.run("cluster switchover app --undo").await.exit(), Exit::Refused, "nothing was done");
}

#[tokio::test]
async fn a_forced_failover_shows_the_gap_first_and_needs_the_name() {
    let all = deployment().await;
    let shown = all.run("cluster failover app --to app-2").await;
    assert_eq!(shown.exit(), Exit::Refused);
    insta::assert_snapshot!("failover_gap", shown.out);
    let silent = all.run("cluster failover app --to app-2 --accept-loss").await;
    assert_eq!(silent.exit(), Exit::Usage);
    let wrong = all.type_in("cluster failover app --to app-2 --accept-loss", Some("yes\n")).await;
    assert_eq!(wrong.exit(), Exit::Refused);
    assert!(wrong.err.contains("4.0 KiB of log"), "{}", wrong.err);
    assert_eq!(all.fake.record().clusters[&APP].forced, []);
    all.fake.state().in_the_way = vec![Finding::error(FindingCode::UnforcedPossible, "an election is possible")];
    let refused = all.run("cluster failover app --to app-2 --accept-loss --yes").await;
    assert!(refused.result.unwrap_err().message.contains("an election is possible"));
    all.fake.state().in_the_way.clear();
    let right = all.type_in("cluster failover app --to app-2 --accept-loss --no-wait", Some("app\n")).await;
    right.result.unwrap();
    let forced = all.fake.record().clusters[&APP].forced.clone();
    assert!(forced.len() == 1 && forced[0].by.contains('@'), "{forced:?}");
    let history = all.run("cluster show app").await.out;
    assert!(history.contains("FORCED") && history.contains("nothing: enough promised after all"), "{history}");
    all.fake.apply(&pgstead_types::record::Command::BeginRights { at: pgstead_types::WallTime(0) }).unwrap();
    all.run("cluster failover app --cancel").await.result.unwrap();
    let listed = all.run("operation list").await.out;
    assert!(
        all.fake.record().clusters[&APP].forced.is_empty()
            && listed.contains(" cancelled")
            && !listed.contains("failed"),
        "{listed}"
    );
}

#[tokio::test]
async fn what_is_asked_of_nodes_is_shown_changed_and_taken_back() {
    let all = deployment().await;
    assert!(!all.run("cluster show app").await.out.contains("placement:"));
    let line = "cluster update app --region eu --region us --zones-min 2 --placement-weights latency=50 --no-wait";
    let said = all.run(line).await;
    assert!(said.err.contains("zones_min: default -> 2"), "{}{:?}", said.err, said.result);
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("in region eu or us only; in 2 zones at least; weights"), "{shown}");
    let spec = all.run("cluster show app --output json").await.json()["spec"].clone();
    assert_eq!(spec["placement_weights"], "latency=50,free=30,health=20,idle=40");
    all.run("cluster update app --any-region --no-wait").await.result.unwrap();
    assert!(all.fake.record().clusters[&APP].spec.regions.is_empty());
    assert_eq!(all.run("cluster update app --zones-min 4").await.exit(), Exit::Usage);
    assert_eq!(all.run("placement explain --members 8").await.exit(), Exit::Usage);
    assert_eq!(all.run("placement explain nope").await.exit(), Exit::NotFound);
}

#[tokio::test]
async fn limits_are_changed_one_by_one_and_taken_away() {
    let all = deployment().await;
    assert!(!all.run("cluster show app").await.out.contains("io limits:"));
    let said = all.run("cluster update app --io-read-iops 4000 --io-write-rate 200MB --no-wait").await;
    assert!(said.err.contains("io_limits: default -> "), "{}{:?}", said.err, said.result);
    all.run("cluster update app --io-read-iops none --io-read-rate 1GB --no-wait").await.result.unwrap();
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("read_rate = 1GB, write_rate = 200MB, for each member"), "{shown}");
    all.run("cluster update app --io-read-rate none --io-write-rate none --no-wait").await.result.unwrap();
    assert!(all.fake.record().clusters[&APP].spec.io_limits.is_none());
}

#[tokio::test]
async fn of_many_nodes_the_best_are_shown_and_the_others_counted() {
    let all = deployment().await;
    let said = all.run("placement explain --members 3 --top 1").await;
    assert!(said.out.contains("and 2 more: 1 may have one, 1 not reachable"), "{}", said.out);
    assert!(said.out.contains("refused: 3 members need 3 nodes"), "{}", said.out);
    let json = all.run("placement explain --members 3 --top 1 --output json").await.json();
    assert_eq!((json["nodes"].as_array().unwrap().len(), &json["against"]["not_reachable"]), (3, &1.into()));
}

#[test]
fn the_form_of_answers_is_table_unless_asked() {
    assert_eq!(GlobalArgs::default().output, Output::Table);
}

#[tokio::test]
async fn a_string_is_printed_alone_and_names_the_ca_from_the_root_on() {
    let all = deployment().await;
    let said = all.run("cluster connection app --format uri").await;
    let here = std::env::current_dir().unwrap().join("ca.pem").display().to_string();
    assert!(said.out.starts_with("postgresql://app:") && said.out.lines().count() == 1, "{}", said.out);
    assert!(said.out.contains(&format!("&sslrootcert={here}&connect_timeout=5")), "{}", said.out);
    assert!(said.err.contains(&format!("pgstead cluster connection app --ca > {here}")), "{}", said.err);
    let there = all.run("cluster connection app --format jdbc --ca-file /etc/app/ca.pem --endpoint read-only").await;
    assert!(there.out.contains(":6002/app?") && there.out.contains("sslrootcert=/etc/app/ca.pem&"), "{}", there.out);
    assert_eq!(there.err, "", "that file is on another host");
    let json = all.run("cluster connection app --format uri --output json").await;
    assert_eq!((json.json()["text"].as_str(), json.err.as_str()), (Some(said.out.trim_end()), ""));
    assert_eq!(all.run("cluster connection app --format node --endpoint direct").await.exit(), Exit::Usage);
    assert_eq!(all.run("cluster connection app --format uri --endpoint consumers").await.exit(), Exit::Refused);
}

#[tokio::test]
async fn the_ca_and_the_strings_are_saved_side_by_side() {
    let all = deployment().await;
    let place = tempfile::tempdir().unwrap();
    let folder = place.path().join("db");
    let said = all.run(&format!("cluster connection app --save {}", folder.display())).await;
    said.result.as_ref().unwrap();
    let ca = folder.join("ca.pem").display().to_string();
    assert_eq!(std::fs::read_to_string(&ca).unwrap(), "cluster-ca\n");
    for (label, file) in [("read-write", "read_write.uri"), ("read-only", "read_only.uri"), ("direct", "direct.uri")] {
        let uri = std::fs::read_to_string(folder.join(file)).unwrap();
        assert!(uri.contains(&format!("sslrootcert={ca}")), "{uri}");
        let printed = said.out.lines().find_map(|line| line.strip_prefix(label)).unwrap();
        assert_eq!(printed.trim(), uri.trim_end());
    }
    let jdbc = all.run(&format!("cluster connection app --format pgbouncer --save {}", folder.display())).await;
    assert!(jdbc.out.contains(&format!("server_tls_ca_file = {ca}")), "{}", jdbc.out);
    assert!(folder.join("read_only.ini").exists() && !folder.join("direct.ini").exists());
}

#[tokio::test]
async fn a_token_stands_alone_where_a_pipe_takes_it() {
    let all = deployment().await;
    let said = all.run("token create").await;
    assert_eq!(said.out, "join-me\n");
    assert!(said.err.contains("\n  pgstead node join --token -\n") && !said.err.contains("join-me"), "{}", said.err);
}

#[tokio::test]
async fn a_spec_comes_by_standard_input_too() {
    let all = deployment().await;
    let said =
        all.type_in("cluster create piped --file - --no-wait", Some("members = 1\n[settings]\njit = false\n")).await;
    said.result.unwrap();
    assert_eq!(all.fake.record().cluster_named("piped").unwrap().spec.settings["jit"], "off");
    let nothing = all.run("cluster create other --file - --no-wait").await;
    assert!(nothing.result.unwrap_err().message.contains("empty"), "a program before the pipe has failed");
}

#[tokio::test]
async fn what_a_setting_says_is_shown_and_not_done_by_the_terminal() {
    let all = deployment().await;
    let mut spec = ClusterSpec::named("odd");
    spec.settings.insert("app.title".into(), "\u{1b}[2Jgone\u{9b}31m \u{202e}back".into());
    all.fake.create_cluster(spec).await.unwrap();
    let shown = all.run("cluster show odd").await.out;
    assert!(shown.contains(r"app.title = \u{1b}[2Jgone\u{9b}31m \u{202e}back"), "{shown}");
    let json = all.run("cluster show odd --output json").await.json();
    assert_eq!(
        json["spec"]["settings"]["app.title"], "\u{1b}[2Jgone\u{9b}31m \u{202e}back",
        "programs get it as it is"
    );
}

#[tokio::test]
async fn roles_databases_and_extensions_are_made_once_listed_and_dropped() {
    let all = deployment().await;
    for (line, first, second) in [
        ("role create app reporter --member-of pg_read_all_data", "role reporter created", "exists already"),
        ("database create app shop --owner reporter", "database shop created", "exists already"),
        ("extension create app hstore", "extension hstore created", "exists already"),
        ("extension drop app hstore", "extension hstore dropped", "there is no extension hstore"),
        ("database drop app shop --yes", "database shop dropped", "there is no database shop"),
    ] {
        for said in [first, second] {
            let out = all.run(line).await.out;
            assert!(out.contains(said), "{line}: {out}");
        }
    }
    assert_eq!(all.run("database drop app shop").await.exit(), Exit::Usage);
    assert_eq!(all.type_in("database drop app shop", Some("app\n")).await.exit(), Exit::Refused);
    let refused = all.run("role create app pg_mine").await;
    assert!(refused.result.unwrap_err().message.contains("Postgres' and pgstead's own"));
    let roles = all.run("role list app").await.out;
    assert!(roles.contains("app") && roles.contains("reporter") && roles.contains("recorded"), "{roles}");
    assert!(all.run("database list app").await.out.contains("7.0 MiB"));
    assert!(all.run("extension list app").await.out.contains("plpgsql"));
}

#[tokio::test]
async fn a_new_role_without_rights_gets_a_hint() {
    let all = deployment().await;
    for (role, has_hint) in [("web", true), ("web", false), ("reporter --member-of pg_read_all_data", false)] {
        let said = all.run(&format!("role create app {role}")).await;
        assert!(said.result.is_ok(), "{:?}", said.result);
        assert_eq!(said.err.contains("no rights on existing tables"), has_hint, "{role}: {}", said.err);
    }
}

#[tokio::test]
async fn a_password_is_changed_or_taken_over_and_printed_by_the_connection() {
    let all = deployment().await;
    assert!(all.run("cluster password app --rotate").await.out.contains("new sessions need it"));
    assert!(all.run("cluster connection app").await.out.contains("a-new-one"));
    let wrong = all.type_in("cluster password app --take-over", Some("guess\n")).await;
    assert_eq!(wrong.exit(), Exit::Refused);
    assert_eq!(all.run("cluster password app --take-over").await.exit(), Exit::Usage);
    all.type_in("cluster password app --take-over", Some("set-by-sql\r\n")).await.result.unwrap();
    let said = all.run("cluster connection app --database shop").await.out;
    assert!(said.contains("set-by-sql") && said.contains("/shop?"), "{said}");
    let unknown = all.run("cluster connection app --role reporter").await;
    assert!(unknown.result.unwrap_err().message.contains("--role reporter --rotate"));
}

#[tokio::test]
async fn months_written_as_minutes_are_refused_and_a_short_window_is_spelled_out() {
    let all = deployment().await;
    let (client, schedule) =
        (all.client(), "monthly keep 12m".parse::<pgstead_types::backups::BackupSchedule>().unwrap());
    let change = pgstead_api::SpecChange { backups: Some(schedule.clone()), ..Default::default() };
    let refusals = [
        client.create_cluster(&ClusterSpec { backups: schedule, ..ClusterSpec::named("new") }).await.unwrap_err(),
        client.update_cluster("app", &change, None).await.unwrap_err(),
        client.check_update("app", &change).await.unwrap_err(),
    ];
    assert!(refusals.iter().all(|why| why.to_string().contains("monthly keep 12 minutes")), "{refusals:?}");
    let said = all.run("cluster update app --recovery-window 3m --dry-run").await;
    assert!(said.result.is_ok() && said.err.contains("recovery window 3 minutes"), "{}", said.err);
    assert!(said.err.contains("`mo` means months"), "{}", said.err);
}

#[tokio::test]
async fn nothing_is_called_absent_while_no_node_is_observed() {
    let all = deployment().await;
    all.fake.state().observed = None;
    let remove = format!("volume remove {} --yes", pgstead_api::fake::orphan().id);
    for said in <[Said; 2]>::from(tokio::join!(all.run("snapshot list"), all.run(&remove))) {
        assert!(format!("{:?}", said.result).contains("controller"), "{:?}", said.result);
    }
}

#[tokio::test]
async fn members_do_not_leave_with_their_snapshots_unannounced() {
    for (line, name) in
        [("node drain n2", "n2"), ("member move app-2", "app-2"), ("cluster update app --members 2", "app")]
    {
        let all = deployment().await;
        if let Some(observed) = all.fake.state().observed.as_mut() {
            let storage = observed.storage[&node(1)].clone();
            observed.storage.insert(node(2), storage);
        }
        let taken = all.run("snapshot create app --member app-2 --output json").await.json();
        let (id, before) = (taken["id"].as_str().unwrap(), all.fake.record());
        let line = format!("{line} --no-wait --output json");
        let refused = all.type_in(&line, Some("no\n")).await;
        assert!(refused.err.contains(&format!("Type {name} to continue")), "{line}: {}", refused.err);
        assert_eq!((refused.exit(), all.fake.record()), (Exit::Refused, before), "{line}");
        // A script is told, and is not asked.
        let script = all.run(&line).await;
        assert!(script.err.contains(&id[..8]) && !script.err.contains("Type"), "{line}: {}", script.err);
        assert!(!script.result.is_err_and(|failure| failure.exit == Exit::Usage), "{line}");
    }
}

#[tokio::test]
async fn a_command_that_waits_in_vain_says_what_for() {
    let all = deployment().await;
    let finding = Finding::warning(FindingCode::NotStreaming, "app-3 does not stream from the leader").on_cluster(APP);
    all.fake.state().observed.as_mut().unwrap().findings.push(finding);
    let failure = all.run("cluster update app --sync-replicas 2 --timeout 1s --output json").await.result.unwrap_err();
    assert_eq!(failure.exit, Exit::InVain);
    assert!(failure.message.contains("waiting for standbys") && failure.message.contains("app-3"), "{failure}");
}

#[tokio::test]
async fn a_name_that_is_far_too_long_is_a_mistake_of_usage() {
    let said = deployment().await.run(&format!("cluster show {}", "a".repeat(100_000))).await;
    assert_eq!(said.exit(), Exit::Usage, "{:?}", said.result);
}
