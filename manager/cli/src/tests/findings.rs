//! `pgstead findings`, and the findings in `pgstead status`.

use super::{Deployment, deployment};
use crate::args::{AccessCommands, BackupCommands, Commands, GlobalArgs, NodeCommands};
use crate::exit::Exit;
use clap::{Parser, Subcommand};
use pgstead_api::fake::{APP, Fleet, FleetState, ca, member, node, serve};
use pgstead_types::{Finding, WallTime};

/// The commands of the binary that call the API.
#[derive(Parser)]
struct Typed {
    #[command(flatten)]
    _global: GlobalArgs,
    #[command(subcommand)]
    _command: Any,
}

#[derive(Subcommand)]
enum Any {
    #[command(flatten)]
    Remote(Commands),
    #[command(subcommand)]
    Node(NodeCommands),
    #[command(subcommand)]
    Backup(BackupCommands),
    #[command(subcommand)]
    Access(AccessCommands),
}

async fn fleet(clusters: usize, state: FleetState) -> Deployment {
    let (fake, ca) = (Fleet { clusters, hosts: 6, regions: 3, state, now: WallTime(1_800_000_000_000) }.build(), ca());
    let server = serve(&fake, &ca).await;
    Deployment { fake, ca, server }
}

fn squeezed(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn findings_are_listed_with_their_remedy_and_can_be_narrowed() {
    assert_eq!(fleet(5, FleetState::Healthy).await.run("findings").await.out, "no findings\n");
    let all = fleet(5, FleetState::Trouble).await;
    let listed = squeezed(&all.run("findings").await.out);
    assert!(listed.starts_with("error db1 is unreachable [node_unreachable], since 2027-01-15T07:55:48"), "{listed}");
    assert!(listed.contains("A drain replaces them now. $ pgstead node drain db1 warning"), "{listed}");
    for (options, matching) in
        [("--severity error", 1), ("--code not_streaming", 2), ("--cluster analytics", 2), ("--node db5", 1)]
    {
        assert_eq!(
            all.run(&format!("findings {options} --output json")).await.json()["matching"],
            matching,
            "{options}"
        );
    }
    assert_eq!(all.run("findings --cluster nope").await.exit(), Exit::NotFound);
}

#[tokio::test]
async fn an_empty_list_without_a_controller_is_no_all_clear() {
    let said = fleet(5, FleetState::NoQuorum).await.run("findings --code pool_full").await;
    assert_eq!(said.out, "no findings are known\n");
    assert!(said.err.contains("no controller answers"), "{}", said.err);
}

#[tokio::test]
async fn the_status_shows_each_finding_once_with_its_command_and_counts_the_rest() {
    let shown = squeezed(&fleet(40, FleetState::Trouble).await.run("status").await.out);
    assert!(shown.contains("[node_unreachable] $ pgstead node drain db1"), "{shown}");
    assert_eq!(shown.matches("[pool_nearly_full]").count(), 1, "{shown}");
    assert!(shown.ends_with("more findings are not shown; `pgstead findings` lists them"), "{shown}");
}

#[tokio::test]
async fn the_command_of_every_remedy_can_be_typed() {
    let reference =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/findings.md")).unwrap();
    let codes = reference.lines().filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0));
    let findings =
        codes.map(|code| Finding::warning(code.into(), "text").on_cluster(APP).on_member(member(2)).on_node(node(2)));
    let all = deployment().await;
    *all.fake.state().observed.as_mut().unwrap().findings = findings.collect();
    let listed = all.run("findings --output json").await.json();
    let commands = listed["items"].as_array().unwrap().iter().filter_map(|item| item["remedy"]["command"].as_str());
    let commands: Vec<&str> = commands.collect();
    assert!(commands.len() > 80, "{}", commands.len());
    for command in commands {
        if let Err(error) = Typed::try_parse_from(command.split(' ')) {
            panic!("{command}: {error}");
        }
    }
}
