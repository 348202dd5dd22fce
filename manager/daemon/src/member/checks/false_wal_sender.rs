//! Reports WAL senders that used a member's `application_name` without its certificate. Their acknowledgements were false, so a commit may
//! exist only on the leader.

use crate::member_state::durable_notes::{FalseSender, Notes};
use pgstead_replication::AnyInstance;
use pgstead_types::record::ClusterRecord;
use pgstead_types::{Epoch, Finding, FindingCode};

/// Saves the first false WAL sender of each epoch in the member's notes. The sender has already been terminated.
pub async fn note(instance: &AnyInstance, notes: &mut Notes, epoch: Epoch) {
    let Some(name) = instance.take_false_sender().await else { return };
    if notes.get().false_sender.as_ref().is_some_and(|noted| noted.epoch == epoch) {
        return;
    }
    if let Err(error) = notes.change(|noted| noted.false_sender = Some(FalseSender { epoch, name: name.clone() })) {
        tracing::error!(name, %epoch, %error, "cannot record that a WAL sender used a member's name");
    }
}

/// Returns the finding about a WAL sender that used a member's name without its certificate. It lasts for the epoch in which the sender was
/// seen, and for the next, in which commits that it acknowledged may turn out to be missing.
pub fn finding(notes: &Notes, cluster: &ClusterRecord, member: &str) -> Option<Finding> {
    let FalseSender { epoch, name } = notes.get().false_sender.as_ref()?;
    if cluster.epoch.0 > epoch.0 + 1 {
        return None;
    }
    let text = format!(
        "{member}, which leads in epoch {epoch}, terminated a WAL sender that used the name {name} without that \
         member's certificate. Commits may have been acknowledged that no standby had. Anyone who replicates with \
         the consumers' password can cause this: find out who did, and change the password (turn \
         logical_replication off and on). A switchover secures the existing commits"
    );
    Some(Finding::error(FindingCode::FalseSender, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::MemberId;

    #[test]
    fn a_false_sender_is_still_named_by_a_daemon_that_was_restarted() {
        let dir = tempfile::tempdir().unwrap();
        let notes = || Notes::open(dir.path(), MemberId::from_u128(1)).unwrap();
        let seen = FalseSender { epoch: Epoch(7), name: "somebody_1".to_string() };
        notes().change(|noted| noted.false_sender = Some(seen.clone())).unwrap();
        assert_eq!(notes().get().false_sender, Some(seen));
    }
}
