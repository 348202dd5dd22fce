//! A member as a small pill: filled for a leader, outlined for a standby, and dashed if no commit waits for it.

use super::units;
use maud::{Markup, html};
use pgstead_api::view::{Condition, Health, Role, StatusClusterView, StatusMemberView};

/// What a pill says. A table whose columns are hosts need not repeat the host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Label {
    State,
    Host,
    HostAndState,
}

/// Whether the cluster's members are expected not to run now.
pub(crate) fn is_stopped_on_purpose(health: Health) -> bool {
    matches!(health, Health::Deleted | Health::Deleting | Health::Creating)
}

pub(crate) fn member_pill(member: &StatusMemberView, cluster: &StatusClusterView, label: Label) -> Markup {
    let (class, state) = match (member.condition, cluster.health) {
        (Condition::Down, Health::Creating) => ("async", "Starting".into()),
        (Condition::Down, health) if is_stopped_on_purpose(health) => ("async", "Stopped".into()),
        (Condition::Healthy, _) if cluster.asleep => ("async", "Asleep".into()),
        _ => class_and_state(member),
    };
    let role = match member.role {
        Role::Leader => "leader",
        Role::Standby if member.in_sync_set => "synchronous",
        Role::Standby => "asynchronous",
    };
    // Colour alone must not tell a fault, so only a healthy member may go without its state.
    let is_healthy = member.condition == Condition::Healthy;
    let is_obvious = is_healthy && (label == Label::Host || member.role == Role::Leader);
    html! {
        span class={ "pill " (class) } title={ (member.name) " on " (member.node.name) ": " (role) } {
            @match label {
                Label::State => (state),
                _ if is_obvious => (member.node.name),
                _ => { (member.node.name) " · " (state) }
            }
        }
    }
}

fn class_and_state(member: &StatusMemberView) -> (&'static str, String) {
    let lag = || member.lag_bytes.map_or_else(|| "Standby".to_string(), units::bytes);
    match (member.condition, member.role) {
        (Condition::Lost, _) => ("bad", "Lost".into()),
        (Condition::Down, Role::Leader) => ("bad", "Leader down".into()),
        (Condition::Down, Role::Standby) => ("warn", "Down".into()),
        (Condition::Unknown, Role::Leader) => ("unknown", "Leader?".into()),
        (Condition::Unknown, Role::Standby) => ("unknown", "Standby?".into()),
        (Condition::Healthy | Condition::Behind, Role::Leader) => ("leader", "Leader".into()),
        (Condition::Healthy, Role::Standby) => (if member.in_sync_set { "sync" } else { "async" }, lag()),
        (Condition::Behind, Role::Standby) => (if member.in_sync_set { "warn" } else { "async warn" }, lag()),
    }
}

pub(crate) fn member_legend() -> Markup {
    let kinds = [("leader", "leader"), ("sync", "synchronous standby"), ("async", "asynchronous"), ("bad", "lost")];
    html! { ul.legend { @for (class, text) in kinds { li { span class={ "pill " (class) } {} (text) } } } }
}
