//! Clusters and members.

use super::layout::{age, findings, keys_and_values, or_dash, pairs, size, table, words};
use super::{leaders, slots};
use pgstead_api::view::{
    Access, ClusterSummary, ClusterView, ConnectionView, DataState, Health, LossView, MemberObserved, MemberState,
    MemberView, Mode, Phase, RpoState, TunedView, WorkingView,
};
use pgstead_types::FindingCode;
use pgstead_types::record::Standing;
use pgstead_types::spec::{Cascade, ClusterSpec, DEFAULT_PROJECT};

/// A paused cluster has no failover, however healthy it is.
const PAUSED: &str = ", PAUSED";

pub fn clusters(all: &[ClusterSummary], width: u16) -> String {
    if all.is_empty() {
        return "no clusters; make one with `pgstead cluster create NAME`".to_string();
    }
    let has_projects = all.iter().any(|one| one.project.is_some());
    let row = |one: &ClusterSummary| {
        let well = one.members_well.map_or_else(|| "?".to_string(), |well| well.to_string());
        let (errors, codes) = match one.errors.len() {
            0 => (String::new(), String::new()),
            1 => (", 1 error".to_string(), format!("; error: {}", one.errors.join(", "))),
            count => (format!(", {count} errors"), format!("; errors: {}", one.errors.join(", "))),
        };
        let mut cells = vec![
            one.name.clone(),
            format!("{}{}{errors}", words(&one.health), if one.paused { PAUSED } else { "" }),
            or_dash(
                one.leader
                    .as_ref()
                    .map(|leader| leader.name.clone())
                    .or((one.mode == Some(Mode::Asleep)).then(|| "(asleep)".to_string())),
            ),
            format!("{well}/{}", one.members),
            rpo_word(one.rpo.state).to_string(),
            one.epoch.to_string(),
            one.postgres_major.to_string(),
            format!("{}{codes}", one.why),
        ];
        if has_projects {
            cells.insert(1, one.project.as_deref().unwrap_or(DEFAULT_PROJECT).to_string());
        }
        cells
    };
    let mut head = vec!["name", "health", "leader", "members ok", "at risk", "epoch", "pg", "why"];
    if has_projects {
        head.insert(1, "project");
    }
    table(&head, all.iter().map(row).collect(), width)
}

fn rpo_word(state: RpoState) -> &'static str {
    match state {
        RpoState::Zero | RpoState::WritesWait => "nothing",
        RpoState::SingleCopy => "one copy",
        RpoState::Asynchronous => "last commits",
        RpoState::Unbounded => "unbounded",
        RpoState::Unknown => "?",
    }
}

pub fn cluster(view: &ClusterView, width: u16) -> String {
    let set = &view.sync_set;
    let sync = if set.members.is_empty() && view.members.len() > 1 {
        "none: the leader commits without a standby".to_string()
    } else if set.members.is_empty() {
        "none: one member".to_string()
    } else {
        let streaming = match set.streaming {
            Some(streaming) => format!("; {streaming} of them stream now"),
            None => String::new(),
        };
        format!("any {} of {} must have a commit on disk{streaming}", set.needed, set.members.join(", "))
    };
    let becoming = set.becoming.as_ref().map(|set| format!("; becoming {set}")).unwrap_or_default();
    let sync = format!("{sync}{becoming}; durability {}", view.spec.durability);
    let leader = match (&view.leader, view.phase) {
        (Some(leader), Phase::Confirmed) => leader.name.clone(),
        (Some(leader), Phase::Chosen) => format!("{} (chosen, to be promoted)", leader.name),
        (Some(leader), _) => format!("{} (promoted, not confirmed yet)", leader.name),
        (None, _) if view.mode == Some(Mode::Asleep) => "none while it is asleep".to_string(),
        (None, _) => {
            let because = view.electing_because.as_ref().map(words).unwrap_or_default();
            format!("none: election open because of {because}")
        }
    };
    let timeline = view.timeline.map_or_else(String::new, |timeline| format!(", timeline {timeline}"));
    let paused = if view.pause.is_some() { PAUSED } else { "" };
    let mut facts = vec![
        ("cluster", format!("{} ({})", view.name, view.id)),
        ("health", format!("{}{paused}: {}", words(&view.health), view.why)),
        ("leader", format!("{leader}, epoch {}{timeline}", view.epoch)),
        ("sync set", sync),
        ("rpo now", view.rpo.text.clone()),
        (
            "postgres",
            match view.ports.read_write {
                0 => {
                    format!("{}; the shared port for clients, {} for members", view.postgres_major, view.ports.postgres)
                }
                port => format!(
                    "{}; ports {port} read-write, {} read-only, {} members",
                    view.postgres_major, view.ports.read_only, view.ports.postgres
                ),
            },
        ),
        ("created", format!("{}, revision {}", view.created_at, view.revision)),
    ];
    if let Some(standby) = &view.standby {
        facts.splice(2..4, super::import::standby_facts(view, standby));
    } else if let Some(from) = &view.imported {
        facts.push((
            "imported from",
            format!("{}, watched until `pgstead cluster import {} --finish`", from.hosts, view.name),
        ));
    }
    facts.extend(view.spec.project.clone().map(|project| ("project", project)));
    if view.spec.is_isolated() {
        let egress = Vec::from_iter(view.spec.egress.iter().map(ToString::to_string));
        facts.push(("runtime", view.spec.environment().runtime.to_string()));
        facts.extend(view.spec.image.clone().map(|image| ("image", image)));
        facts.push(("egress", if egress.is_empty() { "none".to_string() } else { egress.join(", ") }));
    }
    if let Some(by) = &view.kept_aside_by {
        facts.push(("kept aside", format!("takes no clients; replaced by {}", by.name)));
    }
    if let Some(of) = &view.takes_place_of {
        facts.push(("takes place", format!("of {}, when it is complete", of.name)));
    }
    facts.extend(view.pause.as_ref().map(|pause| {
        ("paused", format!("{}{}", if pause.deployment { "with the deployment, " } else { "" }, pause.in_words()))
    }));
    facts.extend(view.limits.as_ref().map(|limits| ("limits", limits.in_words())));
    facts.extend(view.sleep.as_ref().map(|sleep| ("sleep", sleep.in_words(view.spec.sleep_after))));
    if let Some(until) = &view.deleted_until {
        facts.push(("deleted", format!("kept until {until}; `pgstead cluster undelete {}` brings it back", view.name)));
    }
    if let Some(forked) = &view.forked {
        facts.push(("forked from", format!("{} as it was at {}", forked.name, forked.taken_at)));
    }
    if let Some(from) = &view.restored {
        facts.push(("restored from", format!("{} as it was at {}", from.source.name, from.moment)));
    }
    if !view.backups.is_empty() {
        facts.push(("backup policy", view.spec.backups_in_words()));
    }
    if view.spec.repositories.is_empty() {
        facts.push(("backups", without_repository(&view.spec)));
    }
    facts.extend(view.backups.iter().map(|one| ("backups", super::backups::protection(one, view.mode))));
    if let Some(held) = &view.slots {
        facts.push(("slots", slots::summary(held)));
    }
    if view.spec.cascade != Cascade::None {
        let leader = view.leader.as_ref().map(|leader| leader.name.as_str());
        let fed = view.members.iter().filter_map(|member| {
            let upstream = member.upstream.as_deref().filter(|upstream| Some(*upstream) != leader)?;
            Some(format!("{} replicates from {upstream}", member.name))
        });
        let fed: Vec<String> = fed.collect();
        let now = match (fed.is_empty(), leader) {
            (false, _) => fed.join(", "),
            (true, Some(leader)) => format!("{leader} feeds everybody now"),
            (true, None) => "nobody leads now".to_string(),
        };
        facts.push(("cascade", format!("{}: {now}", view.spec.cascade)));
    }
    if !view.spec.settings.is_empty() {
        let settings: Vec<String> =
            view.spec.settings.iter().map(|(name, value)| format!("{name} = {value}")).collect();
        facts.push(("settings", settings.join(", ")));
    }
    for (host, rule) in &view.spec.hosts {
        facts.push(("host rule", format!("{host}: {}", rule.in_words().join(", "))));
    }
    for member in view.members.iter().filter(|member| !member.differs.is_empty()) {
        facts.push(("differs", format!("{}: {}", member.name, member.differs.join(", "))));
    }
    let has_source = view.forked.is_some() || view.restored.is_some();
    if has_source && view.spec.setting("max_logical_replication_workers").is_none() {
        facts.push(("subscriptions", super::backups::no_subscription_workers(&view.name)));
    }
    facts.extend(view.spec.names_resource_keys().then(|| ("resources", view.spec.resources_in_words().join(", "))));
    facts.push(("tuning", tuning(&view.tuned_spec())));
    facts.extend(memory(&view.tuned_spec()).map(|text| ("memory", text)));
    if let Some(scheduled) = &view.scheduled {
        let to = scheduled.to.as_deref().unwrap_or("the closest standby");
        facts.push((
            "scheduled",
            format!("switchover to {to} between {} and {}", scheduled.not_before, scheduled.not_after),
        ));
    }
    if let Some(asked) = placed(&view.spec) {
        facts.push(("placement", asked));
    }
    if !view.spec.io_limits.is_none() {
        facts.push(("io limits", format!("{}, for each member", view.spec.io_limits)));
    }
    facts.extend(view.reads.map(|reads| ("reads", reads.in_words().to_string())));
    if let Some(scaled) = &view.scaled {
        facts.extend([("autoscale", keys_and_values(&view.spec.autoscale.in_words())), ("size", scaled.in_words())]);
    }
    if !view.spec.gateway.is_default() {
        facts.push(("gateway", keys_and_values(&view.spec.gateway.in_words())));
    }
    facts.extend(view.spec.log.format.map(|_| ("log", keys_and_values(&view.spec.log.in_words()))));
    if let Some(window) = &view.spec.maintenance_window {
        facts.push(("maintenance", format!("{window} UTC")));
    }
    let switches = view.spec.switches_in_words();
    facts.extend((!switches.is_empty()).then(|| ("automatic", switches.join(", "))));
    if let Some(operation) = view.operation {
        facts.push(("under way", format!("operation {operation}")));
    }
    let mut parts = vec![pairs(facts, width), of_one_cluster(&view.members, width)];
    // A deployment in one zone has that and its region, and nothing to learn here.
    if view.losses.len() > 2 {
        let row = |loss: &LossView| match &loss.zone {
            Some(zone) => vec![format!("zone {}/{zone}", loss.region), loss.text.clone()],
            None => vec![format!("region {}", loss.region), loss.text.clone()],
        };
        parts.push(table(&["if lost now", "effect"], view.losses.iter().map(row).collect(), width));
    }
    // Members' own are of interest where they keep much; findings say so.
    if let Some(held) = view.slots.as_ref().filter(|held| held.slots.iter().any(|slot| slot.member.is_none())) {
        parts.push(slots::slots(held, width));
    }
    if !view.tuned.is_empty() {
        let row = |one: &TunedView| match view.spec.setting(&one.name).filter(|_| one.overridden) {
            Some(own) => vec![one.name.clone(), own.to_string(), format!("Your setting replaces {}.", one.value)],
            None => vec![one.name.clone(), one.value.clone(), one.reason.clone()],
        };
        parts.push(table(&["tuned setting", "value", "reason"], view.tuned.iter().map(row).collect(), width));
    }
    if !view.history.is_empty() {
        // The latest few say how it came to be; the API has them all.
        let recent = view.history.iter().rev().take(5);
        let rows = recent.map(|entry| {
            vec![
                entry.epoch.to_string(),
                entry.leader.clone(),
                format!("{} from {} at {}", entry.timeline, entry.parent, entry.fork_lsn),
            ]
        });
        parts.push(table(&["epoch", "leader", "timeline"], rows.collect(), width));
    }
    if !view.forced.is_empty() {
        parts.push(leaders::forced(&view.forced, width));
    }
    if !view.findings.is_empty() {
        parts.push(format!("FINDINGS\n{}", findings(&view.findings, width)));
    }
    let quiet = view.health == Health::Healthy && view.findings.is_empty();
    if quiet {
        parts.push("no findings".to_string());
    }
    parts.join("\n\n")
}

fn without_repository(spec: &ClusterSpec) -> String {
    match (spec.archive_command(), spec.backups_needed) {
        (Some(_), _) => "only by your own archive_command".to_string(),
        (None, true) => format!("none; `pgstead cluster update {} --repository NAME` begins them", spec.name),
        (None, false) => "none, and none are needed".to_string(),
    }
}

fn tuning(spec: &ClusterSpec) -> String {
    match spec.tuning {
        Some(tuning) => tuning.as_str().to_string(),
        None => format!("none; `pgstead cluster update {} --tuning ssd` adds it", spec.name),
    }
}

/// The memory size, and the settings that are derived from it.
fn memory(spec: &ClusterSpec) -> Option<String> {
    let size = spec.memory.or(spec.memory_default)?;
    let origin = if spec.memory.is_some() { "for each member" } else { "chosen by pgstead, and not a limit" };
    let tuned = spec.tuned();
    let derived = spec
        .effective_settings()
        .into_iter()
        .filter(|(name, _)| spec.setting(name).is_none() && !name.starts_with("log") && name != "archive_mode")
        .filter(|(name, _)| tuned.iter().all(|one| one.name != name));
    let derived: Vec<String> = derived.map(|(name, value)| format!("{name} = {value}")).collect();
    let derived = if derived.is_empty() { String::new() } else { format!("; derived: {}", derived.join(", ")) };
    Some(format!("{size}, {origin}{derived}"))
}

/// The spec's placement rules, if it has any.
fn placed(spec: &ClusterSpec) -> Option<String> {
    let regions: Vec<&str> = spec.regions.iter().map(String::as_str).collect();
    let asked = [
        (!spec.survive.is_host()).then(|| format!("to survive the loss of a {}", spec.survive)),
        (!regions.is_empty()).then(|| format!("in region {} only", regions.join(" or "))),
        (!spec.members_in.is_empty()).then(|| format!("members in {}", spec.members_in_as_text())),
        (!spec.leader_regions.is_empty()).then(|| format!("leader in {}", spec.leader_regions.join(", else "))),
        spec.zones_min.map(|zones| format!("in {zones} zones at least")),
        spec.storage_class.as_ref().map(|class| format!("in pools of class {class}")),
        (!spec.placement_weights.is_default()).then(|| format!("weights {}", spec.placement_weights)),
    ];
    let asked: Vec<String> = asked.into_iter().flatten().collect();
    (!asked.is_empty()).then(|| asked.join("; "))
}

pub fn members(all: &[MemberView], width: u16) -> String {
    if all.is_empty() {
        return "no members".to_string();
    }
    let rows = all.iter().map(|one| {
        let mut row = vec![one.cluster.name.clone()];
        row.extend(member_row(one));
        let flush = one.observed.as_ref().and_then(|seen| seen.flush_us);
        row.insert(row.len() - 1, or_dash(flush.map(|time| format!("{:.1} ms", time as f64 / 1000.0))));
        row
    });
    table(
        &["cluster", "member", "node", "role", "state", "behind", "replay", "sync", "pg", "flush", "doing"],
        rows.collect(),
        width,
    )
}

fn of_one_cluster(all: &[MemberView], width: u16) -> String {
    table(
        &["member", "node", "role", "state", "behind", "replay", "sync", "pg", "doing"],
        all.iter().map(member_row).collect(),
        width,
    )
}

fn member_row(one: &MemberView) -> Vec<String> {
    let seen = one.observed.as_ref();
    vec![
        one.name.clone(),
        one.node.name.clone(),
        match one.standing {
            Standing::Settled if !one.duty.is_full() => words(&one.duty),
            Standing::Settled => words(&one.role),
            joining_or_leaving => format!("{}, {}", words(&one.role), words(&joining_or_leaving)),
        },
        if one.stopped { "stopped".to_string() } else { seen.map_or_else(|| "?".to_string(), state) },
        size(seen.and_then(|seen| seen.lag_bytes)),
        size(seen.and_then(|seen| seen.replay_lag_bytes)),
        if one.in_sync_set { "yes" } else { "-" }.to_string(),
        or_dash(seen.and_then(version)),
        seen.and_then(|seen| seen.working.as_ref()).map_or_else(|| "-".to_string(), working),
    ]
}

fn version(seen: &MemberObserved) -> Option<String> {
    let running = seen.postgres_running.as_ref()?;
    Some(match seen.postgres_installed.as_ref().filter(|installed| *installed != running) {
        Some(installed) => format!("{running} ({installed} installed)"),
        None => running.clone(),
    })
}

fn state(seen: &MemberObserved) -> String {
    let mut text = match (seen.state, seen.data) {
        _ if seen.asleep => "asleep".to_string(),
        (MemberState::Down, DataState::Absent) => "no data yet".to_string(),
        (MemberState::Down, DataState::Partial) => "copy incomplete".to_string(),
        (MemberState::Down, DataState::Lost) if seen.working.is_some() => "being rebuilt".to_string(),
        (MemberState::Down, DataState::Lost) => "data lost".to_string(),
        (_, DataState::Foreign) => "foreign data".to_string(),
        (MemberState::Primary, _) if seen.access == Some(Access::Holding) => "primary, holding clients".to_string(),
        (MemberState::StrayPrimary, _) if seen.stale => "was primary".to_string(),
        (state, _) => words(&state),
    };
    if let Some(why) = &seen.why {
        text.push_str(&format!(" ({why})"));
    }
    if seen.stale {
        text.push_str(&format!(", {} ago", age(seen.age_ms)));
    }
    text
}

fn working(one: &WorkingView) -> String {
    let mut text = one.step.replace('_', " ");
    if let Some(percent) = one.percent {
        text.push_str(&format!(" {percent} %"));
    }
    match &one.error {
        Some(error) => text.push_str(&format!(", attempt {} failed: {error}", one.attempt)),
        None => {
            text.push_str(&format!(", {}", age(one.elapsed_ms)));
            if one.attempt > 1 {
                text.push_str(&format!(", attempt {}", one.attempt));
            }
        }
    }
    text
}

/// The members' current steps in one line. It has no elapsed times, so the line changes only when a step advances.
pub fn describe_steps(view: &ClusterView) -> String {
    if let Some(finding) = view.findings.iter().find(|finding| finding.code == FindingCode::Restoring) {
        return finding.message.clone();
    }
    let steps = view.members.iter().filter_map(|one| {
        let working = one.observed.as_ref()?.working.as_ref()?;
        let percent = working.percent.map_or_else(String::new, |percent| format!(" {percent} %"));
        let failed = working.error.as_ref().map_or_else(String::new, |error| format!(" (failed: {error})"));
        // Whole minutes keep a log of this line short.
        let left = working.left_ms().filter(|ms| *ms >= 10_000);
        let left = left.map_or_else(String::new, |ms| format!(", about {} min left", ms.div_ceil(60_000)));
        Some(format!("{}: {}{percent}{left}{failed}", one.name, working.step.replace('_', " ")))
    });
    steps.collect::<Vec<_>>().join(", ")
}

/// The strings, and how to get the CA that they name.
pub fn connection(name: &str, view: &ConnectionView) -> String {
    format!(
        "{}\nSave the CA where sslrootcert points: pgstead cluster connection {name} --ca > ca.pem\nOr write the CA and the \
         strings with its absolute path: pgstead cluster connection {name} --save DIR\nDrivers that do not take these strings: \
         pgstead cluster connection {name} --format FORM",
        connection_strings(view)
    )
}

pub fn connection_strings(view: &ConnectionView) -> String {
    let consumer =
        view.consumer.as_ref().map_or_else(String::new, |consumer| format!("\nconsumers   {}", consumer.url));
    if view.direct.url.is_empty() {
        return format!("read-write  {}\nread-only   {}{consumer}\n", view.read_write.url, view.read_only.url);
    }
    // Strings are to be copied whole, so nothing here is wrapped.
    format!(
        "read-write  {}\nread-only   {}\ndirect      {}{consumer}\n\n`direct` goes to the members without a gateway; the driver \
         finds the leader.",
        view.read_write.url, view.read_only.url, view.direct.url
    )
}
