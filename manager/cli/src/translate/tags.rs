//! Turns the tags of a Patroni member into the rule for its host.

use super::keys::{entries, flag, scalar};
use super::notes::{Notes, shown};
use pgstead_types::spec::HostRule;
use serde_json::Value;

/// Patroni's priority of a member without the tag. pgstead's is 0.
const PRIORITY_DEFAULT: i64 = 1;

pub(super) fn rule_of(node: &str, tags: &Value, is_synchronous: bool, notes: &mut Notes) -> HostRule {
    let number = |name: &str| scalar(&tags[name])?.trim().parse::<i64>().ok();
    // A priority of 0 means the same as the flag, unless the flag is given too.
    let never = |name: &str, priority: &str| flag(&tags[name]).unwrap_or(number(priority).is_some_and(|it| it <= 0));
    let (never_leads, never_acknowledges) =
        (never("nofailover", "failover_priority"), never("nosync", "sync_priority"));
    let above_default = number("failover_priority").filter(|priority| !never_leads && *priority != PRIORITY_DEFAULT);
    let priority = above_default.map(|priority| i8::try_from(priority.max(0) - PRIORITY_DEFAULT));
    for (name, value) in entries(tags) {
        let text = match name.as_str() {
            "nofailover" | "nosync" | "noloadbalance" if flag(value).is_none() => "left out; expected true or false",
            "failover_priority" | "sync_priority" if number(name).is_none() => "left out; expected a whole number",
            "failover_priority" if matches!(priority, Some(Err(_))) => "it gets the highest priority, 127",
            "nosync" | "sync_priority" if never_acknowledges && is_synchronous => "this member never leads either",
            "nosync" | "sync_priority" if never_acknowledges => "left out, because no standby acknowledges commits",
            "sync_priority" => "the fastest standbys acknowledge",
            "nofailover" | "nosync" | "noloadbalance" | "failover_priority" => continue,
            "clonefrom" | "nostream" if flag(value) == Some(false) => continue,
            "clonefrom" => "pgstead chooses the member that a new standby copies",
            "nostream" => "every member streams; a separate cluster can follow a repository",
            "replicatefrom" => "with cascade = \"zone\" in the spec, pgstead chooses the upstreams",
            _ => "use labels in node.toml, which only rules for hosts read",
        };
        notes.add(&format!("tags.{} of {node}", shown(name)), text);
    }
    HostRule {
        leads: never_leads.then_some(false),
        priority: priority.map(|priority| priority.unwrap_or(i8::MAX)),
        acknowledges: (never_acknowledges && is_synchronous).then_some(false),
        serves_reads: (flag(&tags["noloadbalance"]) == Some(true)).then_some(false),
        ..HostRule::default()
    }
}
