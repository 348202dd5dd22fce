//! The part of the demo in which every process of the leader's node is killed, and that node comes back.

use super::scene::Scene;
use crate::drill::parts::{Action, CLUSTER};
use crate::host::order::Order;
use crate::load::Writers;
use crate::run::held::Held;
use crate::stage::deployment::{STEP_TIME, wait_for};
use crate::wait::POLL;
use anyhow::{Context, ensure};
use pgstead_api::view::{MemberObserved, MemberState, MemberView};
use pgstead_proc::{self as proc, ProcessId};
use pgstead_types::{EventKind, Tick, WallTime};
use std::collections::BTreeMap;
use std::time::Duration;

/// The main processes of a node, in the order in which the demo lists them. All other processes are their children.
pub const MAIN_ROLES: [&str; 4] = ["daemon", "guard", "gateway", "postmaster"];

/// Returns the longest time without an acknowledged write.
pub async fn show(scene: &mut Scene<'_>, writers: &Writers) -> anyhow::Result<Duration> {
    let node = scene.leader_node().await?;
    let name = &node.name;
    let seen = scene.deployment.api.events(None, None, Duration::ZERO).await?.next_after;
    let also = if node.controller { ", which is also the controller" } else { "" };
    scene.narrator.heading(&format!("SIGKILL to every process on {name}, the node of the leader{also}"));

    let order = Order {
        node: node.id,
        action: Action::KillHost,
        member: None,
        peers: Vec::new(),
        ports: Vec::new(),
        delay_ms: 0,
        signal: None,
        whole_host: false,
    };
    let mut fault = Held::default();
    fault.order(name, &scene.nodes.injector(name), &order).await?;
    fault.wait_until_ready().await?;
    let processes = scene.nodes.processes(name)?;
    for (role, pids) in by_role(&processes) {
        scene.narrator.say(&format!("{role:<28} {}", pids.join(" ")));
    }
    let (killed_at, killed_wall) = (Tick::now(), WallTime::now());
    fault.begin().await?;
    let replaced = async {
        let are_gone = async || match proc::alive_of(&processes).map_err(|error| error.to_string())?.as_slice() {
            [] => Ok(()),
            left => Err(format!("{left:?} still run")),
        };
        wait_for("the killed processes have ended", STEP_TIME, are_gone).await?;
        let count = processes.len();
        scene.narrator.good(&format!("{count} processes were killed; a look through /proc finds none of them left.\n"));
        scene.narrator.at(Duration::ZERO, &format!("{name} is dead"));
        let confirmed = tokio::time::timeout(STEP_TIME, follow_until_confirmed(scene, seen, killed_wall)).await;
        confirmed.ok().with_context(|| format!("no new leader was confirmed within {STEP_TIME:?}"))?;
        writers.all_write_again(Tick::now(), STEP_TIME).await
    };
    tokio::select! {
        replaced = replaced => replaced?,
        ended = fault.keep() => return Err(ended),
    }
    ensure!(scene.leader_node().await?.id != node.id, "{name} is dead, and still shown as the leader's node");
    let gap = writers.longest_gap(killed_at);
    scene.narrator.at((gap.from + gap.length).since(killed_at), "the first write is acknowledged by the new leader");
    scene.narrator.good(&format!("Longest time without an acknowledged write: {} ms.", gap.length.as_millis()));

    scene.narrator.heading(&format!("{name} comes back, and its member as a standby"));
    scene.narrator.typed(&format!("pgstead node run --config {} &", scene.nodes.config(name)));
    fault.end().await?;
    follow_until_streaming(scene, name).await?;
    scene.wait_healthy().await?;
    scene.run(&["cluster", "show", CLUSTER]).await?;
    Ok(gap.length)
}

/// Groups pids by role: first [`MAIN_ROLES`], then the children of Postgres.
pub fn by_role(processes: &[ProcessId]) -> Vec<(String, Vec<String>)> {
    let mut roles: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for process in processes {
        roles.entry(role_of(&proc::command_line(process.pid))).or_default().push(process.pid.to_string());
    }
    let mut roles = Vec::from_iter(roles);
    roles.sort_by_key(|(role, _)| MAIN_ROLES.iter().position(|name| name == role).unwrap_or(MAIN_ROLES.len()));
    roles
}

/// A child of the postmaster has a title such as `postgres: NAME: walsender replication 127.0.0.1(5) streaming 0/1`.
fn role_of(command_line: &[String]) -> String {
    let word = |at: usize| command_line.get(at).map_or("", String::as_str);
    let role = match (word(0).splitn(3, ": ").nth(2), word(1)) {
        (Some(title), _) if title.contains(['[', '(']) && !title.starts_with("walsender") => "backend",
        (Some(title), _) if title.starts_with("wal") || title.starts_with("startup") => {
            title.split(' ').next().unwrap_or(title)
        }
        (Some(title), _) => title.trim_end(),
        (None, "node") => "daemon",
        (None, "-D") => "postmaster",
        (None, own @ ("guard" | "gateway")) => own,
        (None, _) => "other",
    };
    role.to_string()
}

/// Prints events as they happen, until a leader is confirmed. Their times are comparable, because all nodes share one clock.
async fn follow_until_confirmed(scene: &Scene<'_>, mut seen: Option<u64>, killed: WallTime) {
    loop {
        // The request fails while the surviving nodes elect a new controller.
        let Ok(news) = scene.deployment.api.events(seen, None, Duration::from_secs(1)).await else {
            tokio::time::sleep(POLL).await;
            continue;
        };
        seen = news.next_after.or(seen);
        for event in &news.events {
            let since_ms = WallTime::parse(&event.at).map_or(0, |at| at.0 - killed.0);
            scene.narrator.at(Duration::from_millis(since_ms.try_into().unwrap_or(0)), &event.message);
        }
        if news.events.iter().any(|event| event.kind == EventKind::LeaderConfirmed) {
            return;
        }
    }
}

async fn follow_until_streaming(scene: &Scene<'_>, node: &str) -> anyhow::Result<()> {
    let (begun, mut said) = (Tick::now(), String::new());
    let counts = async || {
        let members = scene.deployment.api.cluster_members(CLUSTER).await.map_err(|error| error.to_string())?;
        let member = members.iter().find(|member| member.node.name == node).ok_or("it is no member any more")?;
        let now = describe(member);
        if now != said && !now.is_empty() {
            scene.narrator.at(Tick::now().since(begun), &format!("{}: {now}", member.name));
            said.clone_from(&now);
        }
        let rests = |seen: &MemberObserved| seen.state == MemberState::Streaming && seen.working.is_none();
        if member.observed.as_ref().is_some_and(rests) && member.in_sync_set { Ok(()) } else { Err(now) }
    };
    wait_for(&format!("the member on {node} acknowledges commits"), STEP_TIME, counts).await
}

fn describe(member: &MemberView) -> String {
    // Ignore a member's report that is stale or still shows a primary, because it dates from before the demo killed the leader's node.
    let old = [MemberState::Primary, MemberState::StrayPrimary];
    let Some(seen) = member.observed.as_ref().filter(|seen| !seen.stale && !old.contains(&seen.state)) else {
        return String::new();
    };
    if let Some(working) = &seen.working {
        return working.step.replace('_', " ");
    }
    match seen.state {
        MemberState::Streaming if member.in_sync_set => "streams from the new leader, and its disk counts again",
        MemberState::Streaming => "streams from the new leader",
        MemberState::Starting => "starting",
        MemberState::Down => "not running",
        MemberState::Waiting => "runs as a standby and waits",
        MemberState::Primary | MemberState::StrayPrimary => "runs as a primary",
        MemberState::Unresponsive => "does not answer",
    }
    .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_called_what_postgres_or_pgstead_calls_it() {
        let named = |words: &[&str]| role_of(&words.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(named(&["postgres: 01a_1: background writer "]), "background writer");
        assert_eq!(named(&["postgres: 01a_1: walsender r 127.0.0.1(5) streaming 0/1"]), "walsender");
        assert_eq!(named(&["postgres: 01a_1: walter app 127.0.0.1(5) idle"]), "backend");
        assert_eq!(named(&["/usr/bin/postgres", "-D", "/x"]), "postmaster");
        assert_eq!(named(&["/x/pgstead", "node", "run"]), "daemon");
        assert_eq!(named(&["/x/pgstead", "guard"]), "guard");
        assert_eq!(named(&[]), "other");
    }
}
