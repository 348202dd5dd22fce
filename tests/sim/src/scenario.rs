//! Parses and runs the scenario scripts. A script has a title, `expect:` lines that are edited by hand, `do:` with one command per line,
//! and a `transcript:` that `make bless` rewrites.

use crate::combined::Order;
use crate::faults::{Fault, Phase};
use crate::invariants::{lost_rows, unsettled};
use crate::world::{World, member_id, node_id};
use pgstead_types::WallTime;
use pgstead_types::record::{
    ClusterChange, Command, Deleted, EpochReason, MaintenanceStep, MemberAction, NodeService, PauseChange,
};
use pgstead_types::spec::{Cascade, ClusterSpec, Durability};
use pgstead_types::survival::Survive;
use std::time::Duration;

/// A parsed scenario file.
pub struct Script {
    /// The file's text up to the transcript. Blessing keeps it unchanged.
    pub head: String,
    pub expects: Vec<(String, String)>,
    pub commands: Vec<String>,
    pub transcript: String,
}

pub fn parse(text: &str) -> Result<Script, String> {
    let (head, transcript) = text.split_once("\ntranscript:\n").unwrap_or((text.trim_end(), ""));
    let mut expects = Vec::new();
    let mut commands = Vec::new();
    let mut in_commands = false;
    for line in head.lines() {
        let line = line.trim();
        if let Some(list) = line.strip_prefix("expect:") {
            for pair in list.split(',') {
                let (key, value) = pair.split_once('=').ok_or_else(|| format!("expected key=value, found {pair:?}"))?;
                expects.push((key.trim().to_string(), value.trim().to_string()));
            }
        } else if line == "do:" {
            in_commands = true;
        } else if in_commands && !line.is_empty() && !line.starts_with('#') {
            commands.push(line.to_string());
        }
    }
    if expects.is_empty() || commands.is_empty() {
        return Err("a scenario needs an `expect:` line and commands after `do:`".into());
    }
    Ok(Script { head: head.trim_end().to_string(), expects, commands, transcript: transcript.to_string() })
}

/// The result of running a scenario.
pub struct Played {
    pub transcript: String,
    /// The expectations that were not met, and the violated invariants.
    pub failures: Vec<String>,
}

pub fn play(script: &Script) -> Played {
    let mut failures = Vec::new();
    let mut commands = script.commands.iter();
    let first = commands.next().map(String::as_str).unwrap_or_default();
    let world = match first.split_whitespace().collect::<Vec<_>>().as_slice() {
        ["cluster", "app", "members", members] => {
            members.parse().ok().map(|members: usize| World::new(1, members, None, members.max(3)))
        }
        // Extra nodes keep Raft's quorum when the members' nodes fail.
        ["cluster", "app", "members", members, "nodes", nodes] => {
            members.parse().ok().zip(nodes.parse().ok()).map(|(members, nodes)| World::new(1, members, None, nodes))
        }
        ["cluster", "app", "members", members, "asynchronous"] => members.parse().ok().map(|members: u8| {
            let durability = Durability::Asynchronous;
            World::of(1, ClusterSpec { members, durability, ..ClusterSpec::named("app") }, usize::from(members).max(3))
        }),
        // The members are spread over three regions, on seven nodes.
        ["cluster", "app", "members", members, "survive", survive] => {
            members.parse().ok().zip(survive.parse().ok()).map(|(members, survive)| {
                let spec = ClusterSpec { members, survive, ..ClusterSpec::named("app") };
                World::spread_over(1, spec, &crate::regions::places())
            })
        }
        ["cluster", "app", "members", members, "home", regions] => members.parse().ok().map(|members| {
            let (survive, leader_regions) = (Survive::Region, regions.split(',').map(str::to_string).collect());
            crate::home::world(1, ClusterSpec { members, survive, leader_regions, ..ClusterSpec::named("app") })
        }),
        // The members alternate between two zones.
        ["cluster", "app", "members", members, "cascade"] => members.parse().ok().map(|members: u8| {
            let spec = ClusterSpec { members, cascade: Cascade::Zone, ..ClusterSpec::named("app") };
            World::of(1, spec, usize::from(members).max(3))
        }),
        ["cluster", "app", "members", members, "asynchronous", "cascade", "nodes", nodes] => {
            members.parse().ok().zip(nodes.parse().ok()).map(|(members, nodes): (u8, usize)| {
                let (durability, cascade) = (Durability::Asynchronous, Cascade::Zone);
                World::of(1, ClusterSpec { members, durability, cascade, ..ClusterSpec::named("app") }, nodes)
            })
        }
        ["cluster", "app", "members", members, "sync", needed] => members
            .parse()
            .ok()
            .zip(needed.parse().ok())
            .map(|(members, needed)| World::new(1, members, Some(needed), members)),
        ["cluster", "app", "members", members, "sync", needed, "nodes", nodes] => {
            let (members, needed, nodes) = (members.parse().ok(), needed.parse().ok(), nodes.parse().ok());
            members.zip(needed).zip(nodes).map(|((members, k), nodes)| World::new(1, members, Some(k), nodes))
        }
        // It has the newest format and every chore, and takes the commands `order`.
        ["cluster", "app", "members", members, "combined"] => members
            .parse()
            .ok()
            .map(|members| crate::combined::world(ClusterSpec { members, ..ClusterSpec::named("app") })),
        ["cluster", "app", "with", keys @ ..] => crate::extras::world_with(keys),
        _ => None,
    };
    let Some(mut world) = world else {
        let failures = vec![format!(
            "the first command must be `cluster app members N [sync K | nodes M | sync K nodes M | asynchronous | survive LOSS | home REGIONS | cascade | asynchronous cascade nodes M | combined]` or `cluster app with KEY VALUE...`, not {first:?}"
        )];
        return Played { transcript: String::new(), failures };
    };
    world.say(format!("> {first}"));
    for command in commands {
        world.say(format!("> {command}"));
        if let Err(why) = run(&mut world, command) {
            failures.push(format!("{command}: {why}"));
            break;
        }
    }
    for (key, value) in &script.expects {
        if let Err(why) = expect(&world, key, value) {
            failures.push(why);
        }
    }
    Played { transcript: world.transcript.join("\n") + "\n", failures }
}

fn time(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a time such as 20s or 300ms");
    if let Some(ms) = text.strip_suffix("ms") {
        return ms.parse().map(Duration::from_millis).map_err(|_| wrong());
    }
    text.strip_suffix('s').and_then(|s| s.parse().ok()).map(Duration::from_secs).ok_or_else(wrong)
}

fn request(world: &mut World, change: ClusterChange) -> Result<(), String> {
    if world.request(change) { Ok(()) } else { Err("no node is the controller now".into()) }
}

/// Resolves a script's name for a machine: `n2`, `app-2`, `leader`, `controller`, or `standby` (the first member that does not lead).
pub(crate) fn resolve_machine(world: &World, text: &str) -> Result<usize, String> {
    let leader = world.leader().ok_or_else(|| "nobody leads now".to_string());
    let number = |text: &str| text.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
    match text {
        "leader" => leader,
        "standby" => {
            let leader = leader?;
            world.member_machines().into_iter().find(|n| *n != leader).ok_or_else(|| "there is no standby".to_string())
        }
        "controller" => world.controller().ok_or_else(|| "no node is the controller now".to_string()),
        _ => text
            .strip_prefix("app-")
            .or_else(|| text.strip_prefix('n'))
            .and_then(number)
            .filter(|n| *n < world.machines.len())
            .ok_or_else(|| format!("there is no {text:?}")),
    }
}

fn phase(text: &str) -> Result<Phase, String> {
    Phase::ALL
        .into_iter()
        .find(|phase| format!("{phase:?}").to_lowercase() == text)
        .ok_or_else(|| format!("{text:?} is not one of electing, chosen, promoted, confirmed"))
}

fn run(world: &mut World, command: &str) -> Result<(), String> {
    let words: Vec<&str> = command.split_whitespace().collect();
    match words.as_slice() {
        ["settle"] => crate::run::settle(world, Duration::from_secs(120)),
        ["run", span] => world.run_for(time(span)?),
        ["write", count] => write(world, count.parse().map_err(|_| "expected a number of rows")?, None),
        ["write", count, "from", node] => {
            let home = resolve_machine(world, node)?;
            write(world, count.parse().map_err(|_| "expected a number of rows")?, Some(home))
        }
        // A client writes in the background while the script continues.
        ["begin", "writing"] => {
            world.add_client(None, u64::MAX);
            Ok(())
        }
        ["begin", "writing", "from", node] => {
            let home = resolve_machine(world, node)?;
            world.add_client(Some(home), u64::MAX);
            Ok(())
        }
        ["stop", "writing"] => {
            world.clients.iter_mut().for_each(|client| client.to_write = 0);
            world.run_for(Duration::from_secs(2))
        }
        ["kill", "node", node] => fault(world, node, |node| Fault::KillNode { node, closes_connections: true }),
        ["power", "off", node] => fault(world, node, |node| Fault::KillNode { node, closes_connections: false }),
        ["restart", "node", node] | ["power", "on", node] => fault(world, node, Fault::StartNode),
        ["power", "off", "the", area, "of", node] => {
            for node in world.lost_with(resolve_machine(world, node)?, area.parse()?) {
                world.inflict(Fault::KillNode { node, closes_connections: false });
            }
            Ok(())
        }
        ["ask", "to", "survive", area] => {
            world.ask_to_survive(area.parse()?);
            Ok(())
        }
        ["kill", "all", "nodes"] => {
            for node in 0..world.machines.len() {
                world.inflict(Fault::KillNode { node, closes_connections: true });
            }
            Ok(())
        }
        ["restart", "all", "nodes"] => {
            (0..world.machines.len()).for_each(|node| world.inflict(Fault::StartNode(node)));
            Ok(())
        }
        ["kill", "postgres", "of", member] => fault(world, member, Fault::KillPostmaster),
        ["kill", "guard", "of", member] => fault(world, member, Fault::KillGuard),
        ["hang", "postgres", "of", member] => fault(world, member, Fault::HangPostgres),
        ["resume", "postgres", "of", member] => fault(world, member, Fault::ResumePostgres),
        ["fill", "disk", "of", node] => fault(world, node, Fault::FillDisk),
        ["free", "disk", "of", node] => fault(world, node, Fault::FreeDisk),
        ["fill", "pool", "of", node] => fault(world, node, |node| Fault::FillPool { node, brimming: false }),
        ["fill", "pool", "of", node, "to", "the", "brim"] => {
            fault(world, node, |node| Fault::FillPool { node, brimming: true })
        }
        ["free", "pool", "of", node] => fault(world, node, Fault::FreePool),
        ["kill", "daemon", "of", node] => fault(world, node, Fault::KillDaemon),
        ["start", "daemon", "of", node] => fault(world, node, Fault::StartDaemon),
        ["suspend", node] => fault(world, node, Fault::Freeze),
        ["resume", node] => fault(world, node, Fault::Thaw),
        ["freeze", "node", node, "for", span] => {
            let node = resolve_machine(world, node)?;
            world.inflict(Fault::Freeze(node));
            let span = time(span)?;
            world.after(span, crate::world::Event::Fault(Fault::Thaw(node)));
            Ok(())
        }
        ["cut", a, "from", b] => {
            let (a, b) = (resolve_machine(world, a)?, resolve_machine(world, b)?);
            world.inflict(Fault::Cut(a, b));
            world.inflict(Fault::Cut(b, a));
            Ok(())
        }
        ["cut", "leader", "from", "its", "standbys", "in", "postgres"] => {
            let leader = resolve_machine(world, "leader")?;
            for n in (0..world.members).filter(|n| *n != leader) {
                // Only replication is cut. The daemons can still communicate.
                world.cut_postgres.insert((leader, n));
                world.cut_postgres.insert((n, leader));
            }
            world.say("fault     the leader's standbys cannot reach its Postgres, and their daemons can");
            Ok(())
        }
        ["join", "all"] => {
            world.cut_postgres.clear();
            for (a, b) in world.cut.clone() {
                world.inflict(Fault::Join(a, b));
            }
            world.resend_stalled();
            Ok(())
        }
        ["remove", "old", "log", "of", member] => fault(world, member, Fault::RemoveWal),
        ["corrupt", "data", "of", member] => fault(world, member, Fault::Corrupt),
        ["lose", "the", "quorum"] => {
            world.inflict(Fault::LoseQuorum);
            Ok(())
        }
        ["regain", "the", "quorum"] => {
            world.inflict(Fault::RegainQuorum);
            Ok(())
        }
        // `cut off` isolates the whole node. `cut daemon` cuts only the link between that node and the node of the controller.
        ["cut", "off", node] => fault(world, node, Fault::CutOff),
        ["cut", "daemon", "of", node, "from", "the", "controller"] => {
            let node = resolve_machine(world, node)?;
            let controller = world.controller().ok_or("no node is the controller now")?;
            world.inflict(Fault::Cut(node, controller));
            world.inflict(Fault::Cut(controller, node));
            Ok(())
        }
        ["lose", "data", "of", member] => fault(world, member, Fault::LoseData),
        ["kill", "controller", "in", name] => {
            world.inflict(Fault::KillControllerIn(phase(name)?));
            Ok(())
        }
        ["kill", "postgres", "of", "candidate", "in", name] => {
            let wanted = phase(name)?;
            let end = world.now + Duration::from_secs(60);
            let reached = |world: &World| world.cluster().is_some_and(|c| Phase::of(&c.leadership) == wanted);
            if !world.run_until(end, reached)? {
                return Err(format!("the phase {name} was not reached in 60 s"));
            }
            fault(world, "leader", Fault::KillPostmaster)
        }
        ["kill", "node", "of", "candidate", "in", name] => {
            let wanted = phase(name)?;
            let end = world.now + Duration::from_secs(60);
            let reached = |world: &World| world.cluster().is_some_and(|c| Phase::of(&c.leadership) == wanted);
            if !world.run_until(end, reached)? {
                return Err(format!("the phase {name} was not reached in 60 s"));
            }
            fault(world, "leader", |node| Fault::KillNode { node, closes_connections: true })
        }
        ["kill", "postgres", "of", member, "once", "it", "is", "a", "primary"] => {
            let member = resolve_machine(world, member)?;
            let end = world.now + Duration::from_secs(60);
            let promoted = |world: &World| world.machines[member].run.as_ref().is_some_and(|run| run.is_primary());
            if !world.run_until(end, promoted)? {
                return Err("it was not promoted in 60 s".into());
            }
            world.inflict(Fault::KillPostmaster(member));
            Ok(())
        }
        ["show", "an", "old", "record", "to", node] => fault(world, node, Fault::OldRecord),
        ["show", "a", "record", back, "changes", "old", "to", node] => {
            let back = back.parse().map_err(|_| "expected a number of changes")?;
            fault(world, node, |node| Fault::RecentRecord { node, back })
        }
        ["show", "the", "newest", "record", "to", node] => fault(world, node, Fault::NewRecord),
        ["slow", "disk", "of", node] => fault(world, node, Fault::SlowDisk),
        ["every", "start", "takes", span] => {
            let span = time(span)?;
            world.machines.iter_mut().for_each(|machine| machine.boot_time = span);
            Ok(())
        }
        ["every", "copy", "takes", span] => {
            world.copy_time = time(span)?;
            Ok(())
        }
        ["switchover", "to", member] => fault(world, member, Fault::Switchover),
        ["ask", "for", "sync", needed, durability] => {
            let needed = needed.parse().map_err(|_| "expected a number of standbys")?;
            let all = [Durability::Strict, Durability::Available, Durability::Asynchronous];
            let found = all.into_iter().find(|one| one.as_str() == *durability);
            let durability = found.ok_or("expected strict, available or asynchronous")?;
            world.inflict(Fault::ChangeSpec { needed, durability });
            Ok(())
        }
        ["ask", "for", members, "members"] => {
            world.ask_members(members.parse().map_err(|_| "expected a number of members")?, None)
        }
        ["ask", "for", members, "members", "sync", needed] => {
            let needed = needed.parse().map_err(|_| "expected a number of standbys")?;
            world.ask_members(members.parse().map_err(|_| "expected a number of members")?, Some(needed))
        }
        ["delete", "for", "now"] => {
            let (operation, removal) = (world.next_operation(), world.next_operation());
            let deleted = Deleted::new(removal, WallTime(0), Duration::from_secs(24 * 3600));
            request(world, ClusterChange::DeleteForNow { operation, deleted })
        }
        ["undelete"] => {
            let operation = world.next_operation();
            request(world, ClusterChange::Undelete { operation })
        }
        // A lost host stays down when the other faults end.
        ["lose", "host", node] => {
            let node = resolve_machine(world, node)?;
            world.lose_host(node, true);
            Ok(())
        }
        ["lock", "out", node] => {
            let node = resolve_machine(world, node)?;
            world.lock_out(node)
        }
        ["find", "hosts"] => {
            world.find_hosts();
            Ok(())
        }
        ["pause", scope @ ("app" | "all"), length @ ..] => {
            let at = world.wall(resolve_machine(world, "controller")?);
            let until = match length {
                ["for", span] => Some(at.plus(time(span)?)),
                [] => None,
                _ => return Err("expected `pause app|all [for TIME]`".into()),
            };
            let cluster = world.cluster().filter(|_| *scope == "app").map(|cluster| cluster.id);
            world.propose(Command::BeginOperator { at });
            world.propose(Command::Pause { at, cluster, change: PauseChange::Begin { until, reason: None } });
            Ok(())
        }
        ["patience", wait] => {
            let wait = if *wait == "fast" { Duration::ZERO } else { time(wait)? };
            crate::patience::choose(world, wait);
            Ok(())
        }
        ["end", "the", "pause", "of", scope @ ("app" | "all")] => {
            let cluster = world.cluster().filter(|_| *scope == "app").map(|cluster| cluster.id);
            let at = WallTime(world.now.as_millis() as i64);
            world.propose(Command::Pause { at, cluster, change: PauseChange::Resume });
            Ok(())
        }
        ["member", action, member] => {
            let action = MemberAction::ALL.into_iter().find(|one| one.as_str() == *action);
            let action = action.ok_or("expected restart, stop, start or rebuild")?;
            let member = member_id(resolve_machine(world, member)?);
            world.propose(Command::BeginOperator { at: WallTime(0) });
            world.ask_controller(|requests, cluster| requests.by_hand(cluster, member, action))
        }
        ["maintain", node, done @ ..] if matches!(done, [] | ["done"]) => {
            let (at, node) = (WallTime(world.now.as_millis() as i64), node_id(resolve_machine(world, node)?));
            let step = if done.is_empty() { MaintenanceStep::Begin } else { MaintenanceStep::Return };
            world.propose(Command::BeginOperator { at });
            world.propose(Command::Maintenance { at, node, step });
            Ok(())
        }
        ["update", "app", "hosts", rules @ ..] => {
            world.propose(Command::BeginOperator { at: WallTime(0) });
            world.ask_controller(|requests, cluster| requests.set_host_rules(cluster, rules))
        }
        ["cordon", node] => {
            let (at, node) = (WallTime(world.now.as_millis() as i64), node_id(resolve_machine(world, node)?));
            world.propose(Command::SetNodeService { at, node, service: NodeService::Cordoned });
            Ok(())
        }
        ["drain", node] => {
            let node = resolve_machine(world, node)?;
            world.drain(node)
        }
        ["move", member] => {
            let from = resolve_machine(world, member)?;
            world.move_member(from)
        }
        // This script command waits until a member is marked as leaving, and then runs the rest of its line.
        ["while", "a", "member", "leaves", rest @ ..] => {
            let end = world.now + Duration::from_secs(60);
            let leaving =
                |world: &World| world.cluster().is_some_and(|c| c.members.keys().any(|member| c.is_leaving(*member)));
            if !world.run_until(end, leaving)? {
                return Err("nobody left in 60 s".into());
            }
            run(world, &rest.join(" "))
        }
        // This script command waits until a member is held down for its rebuild, and then runs the rest of its line.
        ["while", "a", "member", "is", "held", rest @ ..] => {
            let end = world.now + Duration::from_secs(120);
            let held = |world: &World| {
                world.cluster().is_some_and(|c| c.members.keys().any(|id| c.stays_down(*id) && !c.is_stopped(*id)))
            };
            if !world.run_until(end, held)? {
                return Err("nobody was held in 120 s".into());
            }
            run(world, &rest.join(" "))
        }
        ["ask", "for", "cascade", how] => {
            let cascade = [Cascade::None, Cascade::Zone].into_iter().find(|one| one.as_str() == *how);
            world.inflict(Fault::ChangeCascade(cascade.ok_or("expected none or zone")?));
            Ok(())
        }
        // This script command waits until the record has a pending change of the sync set, and then runs the rest of its line.
        ["while", "the", "set", "changes", rest @ ..] => {
            let end = world.now + Duration::from_secs(60);
            let changing = |world: &World| {
                world.cluster().and_then(|cluster| cluster.config()).is_some_and(|config| config.target.is_some())
            };
            if !world.run_until(end, changing)? {
                return Err("the set was not changed in 60 s".into());
            }
            world.await_controller()?;
            run(world, &rest.join(" "))
        }
        ["once", "the", "leader", "is", name, rest @ ..] => {
            let wanted = phase(name)?;
            let end = world.now + Duration::from_secs(60);
            let reached = |world: &World| world.cluster().is_some_and(|c| Phase::of(&c.leadership) == wanted);
            if !world.run_until(end, reached)? {
                return Err(format!("the phase {name} was not reached in 60 s"));
            }
            run(world, &rest.join(" "))
        }
        ["once", "a", "step", "of", node, "has", "failed", rest @ ..] => {
            let node = resolve_machine(world, node)?;
            let end = world.now + Duration::from_secs(60);
            let failed = |world: &World| world.machines[node].daemon.as_ref().is_some_and(|d| d.failed.is_some());
            if !world.run_until(end, failed)? {
                return Err("none failed in 60 s".into());
            }
            run(world, &rest.join(" "))
        }
        ["restart", "cluster"] => {
            world.inflict(Fault::Restart);
            Ok(())
        }
        // The script command `begin epoch` starts an election although the leader is healthy.
        ["begin", "epoch"] => {
            let epoch = world.cluster().map(|cluster| cluster.epoch.next()).ok_or("there is no cluster")?;
            let change = ClusterChange::BeginEpoch {
                epoch,
                reason: EpochReason::SyncSetChange,
                preferred: None,
                shutdown_checkpoint: None,
            };
            request(world, change)
        }
        ["force", member] => {
            let member = resolve_machine(world, member)?;
            // A refused failover appears in the transcript, and does not fail the script.
            let _ = world.force(member);
            Ok(())
        }
        // This script command recovers the record from a surviving node's copy, and gives up the nodes that it names.
        ["recover", "record", "lost", nodes @ ..] => {
            let lost = nodes.iter().map(|node| resolve_machine(world, node)).collect::<Result<Vec<_>, _>>()?;
            world.recover_record(&lost)
        }
        ["schedule", "switchover", "to", member, "from", from, "until", until] => {
            let member = resolve_machine(world, member)?;
            world.schedule(Some(member), time(from)?, time(until)?)
        }
        ["cancel", "restart"] => {
            let cancellation = world.cluster().ok_or("there is no cluster")?.restart_cancellation();
            request(world, cancellation.map_err(|refusal| refusal.to_string())?.1)
        }
        ["begin", "the", "newest", "format"] => {
            world.propose(pgstead_types::record::Command::BeginRights { at: WallTime(0) });
            world.run_for(Duration::from_secs(1))
        }
        ["order", name] => {
            let order = Order::ALL.iter().find(|order| format!("{order:?}") == *name);
            world.give(*order.ok_or_else(|| format!("expected one of {:?}", Order::ALL))?);
            Ok(())
        }
        ["cancel", "switchover"] => world.cancel(),
        ["undo", "switchover"] => world.undo(),
        ["calm"] => {
            world.calm();
            Ok(())
        }
        others => crate::sick_hosts::command(world, others).unwrap_or_else(|| crate::home::command(world, others)),
    }
}

fn fault(world: &mut World, whom: &str, fault: impl Fn(usize) -> Fault) -> Result<(), String> {
    let whom = resolve_machine(world, whom)?;
    world.inflict(fault(whom));
    Ok(())
}

/// Writes `count` rows with a new client, and waits until all are acknowledged.
fn write(world: &mut World, count: u64, home: Option<usize>) -> Result<(), String> {
    world.add_client(home, count);
    let client = world.clients.len() - 1;
    let end = world.now + Duration::from_secs(60);
    if world.run_until(end, |world| world.clients[client].to_write == 0)? {
        return Ok(());
    }
    Err(format!("{} of {count} rows were not acknowledged in 60 s", world.clients[client].to_write))
}

fn expect(world: &World, key: &str, value: &str) -> Result<(), String> {
    let found = match key {
        "leader" => match world.leader().filter(|_| world.cluster().is_some_and(|cluster| cluster.is_confirmed())) {
            Some(leader) if world.machines[leader].run.as_ref().is_some_and(|run| run.is_primary()) => {
                World::member_name(leader)
            }
            _ => "none".to_string(),
        },
        "epoch" => world.cluster().map_or(0, |cluster| cluster.epoch.0).to_string(),
        // The number of acknowledged rows that were lost under a recorded possible loss, or by a forced failover.
        "given-up" => {
            let left = |row: &u64| world.given_up.contains(row) || world.checks.forgiven.contains(row);
            world.clients.iter().flat_map(|client| &client.acknowledged).filter(|row| left(row)).count().to_string()
        }
        "writes" => {
            // Whether the leader accepts writes.
            let open =
                |n: usize| world.machines[n].run.as_ref().is_some_and(|run| run.is_primary() && run.takes_writes());
            if world.leader().is_some_and(open) { "yes" } else { "no" }.to_string()
        }
        // The number of acknowledged rows missing on the leader. Without a leader, the member with the most rows counts.
        "lost" => {
            let leads = |n: &usize| world.machines[*n].run.as_ref().is_some_and(|run| run.is_primary());
            match world.leader().filter(leads) {
                Some(leader) => lost_rows(world, leader).len().to_string(),
                None => (0..world.members).map(|n| lost_rows(world, n).len()).min().unwrap_or(0).to_string(),
            }
        }
        // The recorded sync set with its `k`, such as `1 of app-2+app-3`.
        "set" => match world.cluster().and_then(|cluster| cluster.config()) {
            Some(config) => {
                let names = config.sync_set.members.iter().filter_map(|incarnation| {
                    (0..world.machines.len()).find(|n| member_id(*n) == incarnation.member).map(World::member_name)
                });
                let names: Vec<String> = names.collect();
                format!(
                    "{} of {}",
                    config.sync_set.needed,
                    if names.is_empty() { "none".into() } else { names.join("+") }
                )
            }
            None => "none".to_string(),
        },
        // The cluster's members, such as `app-1+app-2`.
        "members" => {
            let names: Vec<String> = world.member_machines().into_iter().map(World::member_name).collect();
            names.join("+")
        }
        // The nodes that have no member but still have a member's data or processes.
        "left-over" => match world.left_overs().as_slice() {
            [] => "none".to_string(),
            all => all.iter().map(|n| format!("n{}", n + 1)).collect::<Vec<_>>().join("+"),
        },
        // The number of volumes that belong to no member.
        "orphans" => world.machines.iter().map(|machine| machine.orphans).sum::<u32>().to_string(),
        // The number of the leader's recent returns to its home regions.
        "returns" => world.cluster().map_or(0, |cluster| cluster.planned.home.returns).to_string(),
        "asleep" => if world.cluster().is_some_and(|cluster| cluster.is_asleep()) { "yes" } else { "no" }.to_string(),
        // A key such as `duty-of-app-2` gives `full member`, `reader` or `warm standby`.
        _ if key.starts_with("duty-of-") => {
            let n = resolve_machine(world, &key["duty-of-".len()..])?;
            world.cluster().map_or("none", |cluster| cluster.duty(member_id(n)).in_words()).to_string()
        }
        // The members that keep old data for the operator.
        "kept" => (0..world.members).filter(|n| !world.machines[*n].disk.kept.is_empty()).count().to_string(),
        "settled" => if unsettled(world).is_none() { "yes" } else { "no" }.to_string(),
        "finding" => {
            let known = world.findings.0.iter().any(|finding| finding.code.as_str() == value);
            return if known { Ok(()) } else { Err(format!("expected finding {value}, found {:?}", world.findings)) };
        }
        "refused" => {
            let told = world.transcript.iter().any(|line| line.contains(&format!(" {value}:")));
            return if told { Ok(()) } else { Err(format!("expected the refusal {value} in the transcript")) };
        }
        // A key such as `upstream-of-app-4` gives the member's recorded relay, or the leader if it has none.
        _ if key.starts_with("upstream-of-") => {
            let n = resolve_machine(world, &key["upstream-of-".len()..])?;
            let relay = world.cluster().and_then(|cluster| cluster.relay_of(member_id(n)));
            let relay = relay.and_then(|relay| (0..world.machines.len()).find(|m| member_id(*m) == relay));
            relay.or(world.leader()).map_or("none".to_string(), World::member_name)
        }
        // A key such as `incarnation-of-app-2` gives the member's incarnation number.
        _ if key.starts_with("incarnation-of-") => {
            let n = resolve_machine(world, &key["incarnation-of-".len()..])?;
            let member = world.cluster().and_then(|cluster| cluster.members.get(&member_id(n)));
            member.map_or(0, |member| member.incarnation).to_string()
        }
        _ => return Err(format!("unknown expectation {key:?}")),
    };
    // A value such as `app-2/app-3` accepts either alternative.
    if value.split('/').any(|value| found == value) {
        Ok(())
    } else {
        Err(format!("expected {key}={value}, found {key}={found}"))
    }
}
