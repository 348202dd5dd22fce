//! Names the parts of a change that give up data, protection or isolation, or that widen access. A key that is merely missing from a file
//! can cause each of them, so they need the caller's consent.

use pgstead_types::backups::BackupRule;
use pgstead_types::objects::{DatabaseSeen, HOST_ACCESS_ROLES, RoleSeen, RoleSpec};
use pgstead_types::slots::WalBudget;
use pgstead_types::snapshot_schedule::SnapshotSchedule;
use pgstead_types::spec::clients::{Allow, ClientRules, Method, TlsNeed};
use pgstead_types::spec::log::LogSpec;
use pgstead_types::spec::{ClusterSpec, Destination, DestinationHost};
use std::collections::BTreeSet;

/// One sentence for each loss.
pub(crate) fn losses(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let mut all = of_copies(before, after);
    all.extend(of_backups(before, after));
    all.extend(of_clients(&before.clients, &after.clients));
    all.extend(after.roles.iter().filter_map(|(name, role)| of_role(name, before.roles.get(name), role)));
    all.extend(of_owners(before, after));
    all.extend(of_isolation(before, after));
    all.extend(of_runtime(before, after));
    all.extend(of_availability(before, after));
    all.extend(of_hosts(before, after));
    all.extend(of_log(&before.log, &after.log));
    all
}

fn those_true<const N: usize>(all: [(bool, String); N]) -> Vec<String> {
    all.into_iter().filter_map(|(holds, text)| holds.then_some(text)).collect()
}

fn of_copies(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let is_fewer = after.members < before.members;
    let is_weaker = after.durability > before.durability;
    // Without earlier counts, any region may have more members than the new counts allow.
    let shrinks = |(region, count): (&String, &u8)| after.members_in.get(region).is_none_or(|now| now < count);
    let moves = !after.members_in.is_empty() && (before.members_in.is_empty() || before.members_in.iter().any(shrinks));
    those_true([
        (
            is_fewer,
            format!("members: {} leave, with their data and snapshots", before.members.saturating_sub(after.members)),
        ),
        (moves && !is_fewer, "members_in: members may move, and their snapshots are then deleted".into()),
        (
            is_weaker,
            format!(
                "durability: with {}, a failover can lose commits that {} keeps",
                after.durability, before.durability
            ),
        ),
        (after.warm < before.warm, "warm: warm standbys are removed with their data".into()),
        (!is_weaker && after.needed() < before.needed(), "sync_replicas: fewer standbys have each commit".into()),
        (
            after.survive < before.survive,
            format!("survive: commits may no longer survive the loss of a {}", before.survive),
        ),
        (
            after.zones_min.unwrap_or(1) < before.zones_min.unwrap_or(1),
            "zones_min: members may span fewer zones".into(),
        ),
        (
            before.logical_replication && !after.logical_replication,
            "logical_replication: consumers are locked out".into(),
        ),
    ])
}

fn of_hosts(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let lifted = before.hosts.iter().filter(|(name, rule)| {
        let now = after.hosts.get(*name).cloned().unwrap_or_default();
        (now.may_lead() && !rule.may_lead()) || (now.may_acknowledge() && !rule.may_acknowledge())
    });
    lifted.map(|(name, _)| format!("hosts: members on {name} may lead or acknowledge commits again")).collect()
}

fn of_backups(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let reach = |rule: &BackupRule| rule.every.as_secs().saturating_mul(rule.periods());
    let is_kept =
        |old: &BackupRule| after.backups.rules().iter().any(|new| new.every <= old.every && reach(new) >= reach(old));
    let has_backups = !before.repositories.is_disjoint(&after.repositories);
    let fewer_snapshots = match (before.snapshots, after.snapshots) {
        (SnapshotSchedule::Off, _) => false,
        (_, SnapshotSchedule::Off) => true,
        (SnapshotSchedule::Every { every: old_every, keep: old }, SnapshotSchedule::Every { every, keep }) => {
            keep < old || every > old_every
        }
    };
    let dropped = before.repositories.difference(&after.repositories);
    let mut all = Vec::from_iter(dropped.map(|name| format!("repositories: {name} gets no more WAL or backups")));
    all.extend(those_true([
        (has_backups && !before.backups.rules().iter().all(is_kept), "backups: fewer backups are kept".into()),
        (
            has_backups && after.recovery_window.0 < before.recovery_window.0,
            "recovery_window: older WAL is deleted".into(),
        ),
        (
            has_backups && before.drills.0.is_some() && after.drills.0.is_none(),
            "drills: restores are no longer tested".into(),
        ),
        (
            before.archive_command().is_some() && after.archive_command().is_none(),
            "settings.archive_command: the archive gets no more WAL".into(),
        ),
        (fewer_snapshots, "snapshots: fewer snapshots are kept".into()),
    ]));
    all
}

/// Whether the rule `old` admits every client that `new` admits.
fn covers(old: &Allow, new: &Allow) -> bool {
    let names = |old: &Option<BTreeSet<String>>, new: &Option<BTreeSet<String>>| {
        old.as_ref().is_none_or(|old| new.as_ref().is_some_and(|new| new.is_subset(old)))
    };
    let networks = old.from.as_ref().is_none_or(|old| {
        new.from.as_ref().is_some_and(|new| new.iter().all(|network| old.iter().any(|wide| wide.covers(network))))
    });
    let tls = old.tls == TlsNeed::Optional || new.tls == TlsNeed::Required;
    networks && tls && names(&old.roles, &new.roles) && names(&old.databases, &new.databases)
}

fn of_clients(before: &ClientRules, after: &ClientRules) -> Vec<String> {
    let everybody = [Allow::default()];
    let [old, new] = [before, after].map(|rules| rules.allow.as_deref().unwrap_or(&everybody));
    let wider = new.iter().filter(|rule| !old.iter().any(|known| covers(known, rule)));
    let mut all = Vec::from_iter(wider.map(|rule| format!("clients.allow: admits more clients ({rule})")));
    for role in BTreeSet::from_iter(before.methods.keys().chain(after.methods.keys())) {
        let (old, new) = (before.method_of(role), after.method_of(role));
        // Every other change lets the role in with a weaker or another credential.
        if old != new && (old, new) != (Method::Md5, Method::Scram) {
            all.push(format!("clients.methods: role {role} logs in by {new} instead of {old}"));
        }
    }
    let has_other_ca = before.client_ca.is_some() && after.client_ca.is_some() && before.client_ca != after.client_ca;
    let has_other_ldap = before.ldap.is_some() && after.ldap.is_some() && before.ldap != after.ldap;
    all.extend(those_true([
        (has_other_ca, "clients.client_ca: other CAs vouch for clients".into()),
        (has_other_ldap, "clients.ldap: passwords are checked elsewhere".into()),
    ]));
    all
}

/// A new role is an ordinary addition, unless it reaches the host.
fn of_role(name: &str, before: Option<&RoleSpec>, after: &RoleSpec) -> Option<String> {
    let is_gained = |of: &&str| before.map_or(HOST_ACCESS_ROLES.contains(of), |held| !held.member_of.contains(*of));
    let mut gained = Vec::from_iter(after.member_of.iter().map(String::as_str).filter(is_gained));
    if let Some(before) = before {
        gained.extend((!before.logs_in() && after.logs_in()).then_some("login"));
        gained.extend((before.createdb != Some(true) && after.createdb == Some(true)).then_some("createdb"));
    }
    (!gained.is_empty()).then(|| format!("roles.{name}: gains {}", gained.join(", ")))
}

/// The losses of taking over roles and databases that exist, and that `before` does not name. Without a list, any of them may exist.
pub(crate) fn of_existing(
    before: &ClusterSpec,
    after: &ClusterSpec,
    roles: Option<&[RoleSeen]>,
    databases: Option<&[DatabaseSeen]>,
) -> Vec<String> {
    let mut all = Vec::new();
    for (name, role) in after.roles.iter().filter(|(name, _)| !before.roles.contains_key(*name)) {
        let (found, suffix) = match roles.map(|all| all.iter().find(|seen| seen.name == *name)) {
            Some(None) => continue,
            Some(Some(seen)) => (seen.clone(), "and exists already"),
            None => {
                (RoleSeen { login: true, ..RoleSeen::default() }, "and may exist already; the leader does not answer")
            }
        };
        // Without the key, an existing role keeps its LOGIN or NOLOGIN.
        let login = Some(found.login || role.login.is_none());
        let held =
            RoleSpec { login, createdb: Some(found.createdb), member_of: found.member_of, ..RoleSpec::default() };
        all.extend(of_role(name, Some(&held), role).map(|gains| format!("{gains}, {suffix}")));
    }
    for (name, database) in after.databases.iter().filter(|(name, _)| !before.databases.contains_key(*name)) {
        let Some(new) = &database.owner else { continue };
        let is_taken = match databases {
            Some(all) => all.iter().any(|seen| seen.name == *name && seen.owner != *new),
            None => *name != before.database || *new != before.owner,
        };
        all.extend(is_taken.then(|| format!("databases.{name}: {new} becomes its owner")));
    }
    all
}

fn of_owners(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let changed = after.databases.iter().filter_map(|(name, database)| {
        let old = before.databases.get(name)?.owner.as_ref().unwrap_or(&before.owner);
        let new = database.owner.as_ref().filter(|new| *new != old)?;
        Some(format!("databases.{name}: {new} becomes its owner"))
    });
    changed.collect()
}

fn of_log(before: &LogSpec, after: &LogSpec) -> Vec<String> {
    let (was_on, is_on) = (before.format.is_some(), after.format.is_some());
    let keeps_less = after.size_kept() < before.size_kept() || after.time_kept() < before.time_kept();
    those_true([
        (was_on && !is_on, "log: the log for auditors ends".into()),
        (was_on && is_on && keeps_less, "log: older files of the log are deleted".into()),
        (
            is_on && before.syslog.is_some() && after.syslog.is_none(),
            "log.syslog: the server gets no more lines".into(),
        ),
    ])
}

fn of_availability(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let keeps_less_wal = match (&before.slot_wal_budget, &after.slot_wal_budget) {
        (WalBudget::Fixed(old), WalBudget::Fixed(new)) => new < old,
        (WalBudget::Fixed(_), WalBudget::Auto) => true,
        (WalBudget::Auto, _) => false,
    };
    let dropped = before.tls.names.iter().filter(|name| !after.tls.names.contains(name));
    let mut all = Vec::from_iter(dropped.map(|name| format!("tls.names: clients can no longer verify {name}")));
    all.extend(those_true([
        (keeps_less_wal, "slot_wal_budget: slots that are behind may be invalidated".into()),
        (
            before.volume_limit.is_some() && after.volume_limit.is_none(),
            "volume_limit: full volumes no longer grow".into(),
        ),
        (
            before.replace_after.0.is_some() && after.replace_after.0.is_none(),
            "replace_after: lost members are no longer replaced".into(),
        ),
    ]));
    all
}

fn of_isolation(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let (old, new) = (&before.gateway, &after.gateway);
    let limits = |spec: &ClusterSpec| {
        let io = spec.io_limits;
        [io.read_iops.is_some(), io.write_iops.is_some(), io.read_rate.is_some(), io.write_rate.is_some()]
    };
    let lifts_limit = limits(before).into_iter().zip(limits(after)).any(|(had, has)| had && !has);
    let (inside, wanted) = (before.regions_for_copies(), after.regions_for_copies());
    let spreads = !inside.is_empty() && (wanted.is_empty() || !wanted.is_subset(&inside));
    those_true([
        (before.project != after.project, format!("project: the tokens of {} reach the cluster", after.project_name())),
        (
            new.forward_writes && !old.forward_writes,
            "gateway.forward_writes: clients of the read-only port can write".into(),
        ),
        (
            new.shared_port && !old.shared_port,
            "gateway.shared_port: clients get past a firewall on the cluster's ports".into(),
        ),
        (new.edges && !old.edges, "gateway.edges: clients get past the firewalls of the hosts".into()),
        (before.memory.is_some() && after.memory.is_none(), "memory: the members have no limit any more".into()),
        (before.cpu.is_some() && after.cpu.is_none(), "cpu: the members reserve no CPU any more".into()),
        (
            before.cpu_limit.is_some() && after.cpu_limit.is_none(),
            "cpu_limit: the members have no limit any more".into(),
        ),
        (lifts_limit, "io_limits: a limit is removed".into()),
        (spreads, "regions: the data may be placed in more regions".into()),
    ])
}

fn of_runtime(before: &ClusterSpec, after: &ClusterSpec) -> Vec<String> {
    let admits = |old: &Destination, new: &Destination| {
        let host = match (&old.host, &new.host) {
            (DestinationHost::Network(old), DestinationHost::Network(new)) => old.covers(new),
            (old, new) => old == new,
        };
        host && (old.port.is_none() || old.port == new.port)
    };
    let wider = after.egress.iter().filter(|new| !before.egress.iter().any(|old| admits(old, new)));
    match (before.is_isolated(), after.is_isolated()) {
        (true, true) => wider.map(|destination| format!("egress: Postgres may connect to {destination}")).collect(),
        (true, false) => {
            vec!["runtime: the members leave their containers, and share a user with other clusters".into()]
        }
        (false, _) => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    /// The keys that the losses name.
    fn lost(before: &Value, after: &Value) -> String {
        let [before, after] = [before, after].map(|keys| {
            let mut keys = keys.clone();
            keys["name"] = "app".into();
            serde_json::from_value::<ClusterSpec>(keys).unwrap()
        });
        Vec::from_iter(losses(&before, &after).iter().map(|loss| loss.split(':').next().unwrap())).join(" ")
    }

    #[test]
    fn each_loss_is_named_and_its_reverse_is_none() {
        let near = |key: &str, value: &str| json!({ "repositories": ["near"], key: value });
        let allow = |rule: Value| json!({ "clients": { "allow": [rule] } });
        let role = |options: Value| json!({ "roles": { "etl": options } });
        let egress = |list: &[&str]| json!({ "runtime": "container", "egress": list });
        let none = json!({});
        for (key, before, after) in [
            ("members", json!({ "members": 5 }), none.clone()),
            ("durability", none.clone(), json!({ "durability": "available" })),
            ("durability", json!({ "durability": "available" }), json!({ "durability": "asynchronous" })),
            ("runtime", egress(&["db:5432"]), none.clone()),
            ("runtime", json!({ "image": "gis" }), none.clone()),
            ("egress", egress(&[]), egress(&["db:5432"])),
            ("egress", egress(&["db:5432"]), egress(&["db"])),
            ("egress", egress(&["10.1.0.0/16"]), egress(&["10.0.0.0/8"])),
            ("warm", json!({ "warm": 1 }), none.clone()),
            ("sync_replicas", json!({ "sync_replicas": 2 }), none.clone()),
            ("survive", json!({ "survive": "region" }), json!({ "survive": "zone" })),
            ("zones_min", json!({ "zones_min": 2 }), none.clone()),
            ("logical_replication", json!({ "logical_replication": true }), none.clone()),
            ("repositories", json!({ "repositories": ["far", "near"] }), json!({ "repositories": ["near"] })),
            ("backups", near("backups", "daily keep 14d, weekly keep 8"), near("backups", "daily keep 14d")),
            ("recovery_window", near("recovery_window", "7d"), near("recovery_window", "1d")),
            ("snapshots", json!({ "snapshots": "every 6h keep 7d" }), none.clone()),
            ("clients.allow", allow(json!({ "from": ["10.1.0.0/16"] })), none.clone()),
            ("clients.allow", allow(json!({ "from": ["10.1.0.0/16"] })), allow(json!({ "from": ["10.0.0.0/8"] }))),
            ("clients.allow", allow(json!({ "roles": ["a"] })), allow(json!({ "roles": ["a", "b"] }))),
            ("clients.allow", none.clone(), allow(json!({ "tls": "optional" }))),
            ("clients.methods", none.clone(), json!({ "clients": { "methods": { "app": "md5" } } })),
            ("roles.etl", role(json!({})), role(json!({ "member_of": ["pg_read_all_data"] }))),
            ("roles.etl", role(json!({ "login": false })), role(json!({}))),
            ("roles.etl", none.clone(), role(json!({ "member_of": ["pg_read_server_files"] }))),
            ("snapshots", json!({ "snapshots": "every 6h keep 7d" }), json!({ "snapshots": "every 12h keep 7d" })),
            ("settings.archive_command", json!({ "settings": { "archive_command": "cp %p /a/%f" } }), none.clone()),
            ("drills", near("drills", "weekly"), near("drills", "off")),
            ("tls.names", json!({ "tls": { "names": ["db.example.com"] } }), none.clone()),
            ("slot_wal_budget", json!({ "slot_wal_budget": "8GB" }), none.clone()),
            ("volume_limit", json!({ "volume_limit": "8GB" }), none.clone()),
            ("replace_after", none.clone(), json!({ "replace_after": "off" })),
            (
                "databases.shop",
                json!({ "databases": { "shop": {} } }),
                json!({ "databases": { "shop": { "owner": "etl" } } }),
            ),
            ("gateway.edges", none.clone(), json!({ "gateway": { "edges": true } })),
            ("memory", json!({ "memory": "8GB" }), none.clone()),
            ("io_limits", json!({ "io_limits": { "read_rate": "200MB" } }), none.clone()),
            ("hosts", json!({ "hosts": { "db3": { "leads": false } } }), none.clone()),
            ("regions", json!({ "regions": ["eu"] }), json!({ "regions": ["eu", "us"] })),
        ] {
            assert_eq!(lost(&before, &after), key, "{before} to {after}");
            assert_eq!(lost(&after, &before), "", "{after} to {before}");
            assert_eq!(lost(&after, &after) + &lost(&before, &before), "");
        }
        assert_eq!(lost(&none, &json!({ "project": "shop" })), "project");
        assert_eq!(lost(&none, &json!({ "members_in": { "eu": 3 } })), "members_in");
        assert_eq!(lost(&none, &role(json!({ "member_of": ["pg_read_all_data"] }))), "");
    }
}
