//! A member as a small pill: filled for a leader, outlined for a standby, and dashed if no commit waits for it.

use super::units;
use maud::{Markup, html};
use pgstead_api::view::{Condition, Health, Role, StatusMemberView};

/// What a pill says. A table whose columns are hosts need not repeat the host.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Label {
    State,
    Host,
    HostAndState,
}

pub(crate) fn member_pill(member: &StatusMemberView, health: Health, label: Label) -> Markup {
    let (class, state) = match (member.condition, health) {
        // These members are down on purpose.
        (Condition::Down, Health::Deleted | Health::Deleting) => ("async", "Stopped".into()),
        (Condition::Down, Health::Creating) => ("async", "Starting".into()),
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

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_leader_that_is_down_on_purpose_is_not_red() {
        let id = "00000000-0000-0000-0000-000000000001";
        let member = json!({
            "id": id, "name": "app-1", "node": { "id": id, "name": "db1" }, "role": "leader", "in_sync_set": false,
            "condition": "down", "if_lost": pgstead_api::view::Impact::Unknown,
        });
        let member: StatusMemberView = serde_json::from_value(member).unwrap();
        let is_red = |health| member_pill(&member, health, Label::State).0.contains("pill bad");
        assert_eq!([Health::Deleted, Health::Creating, Health::Healthy].map(is_red), [false, false, true]);
    }
}
