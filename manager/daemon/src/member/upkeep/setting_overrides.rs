//! Undoes Postgres settings that were made outside the spec, such as with `ALTER SYSTEM`. The member lists the undone settings in its
//! reports until the controller has put them into the record.

use crate::error_chain::chain;
use crate::member_state::durable_notes::Notes;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::Server;
use pgstead_types::MemberId;
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::DataSeen;
use pgstead_types::settings::{Overrides, OverridesSeen};

/// Removes settings that were made outside the spec, and returns those that the record has not noted yet. Also runs while Postgres is down:
/// a leader may crash just after `ALTER SYSTEM`.
pub async fn observe(
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    member: MemberId,
    data: &DataSeen,
    notes: &mut Notes,
) -> Option<OverridesSeen> {
    if matches!(data, DataSeen::Present(_)) {
        let runs = instance.runs().await.unwrap_or(false);
        if let Err(error) = instance.remove_overrides(if runs { Server::Running } else { Server::Stopped }).await {
            tracing::warn!(cluster = %cluster.spec.name, %member, error = %chain(&error), "cannot undo ALTER SYSTEM");
        }
    }
    let recorded = cluster.overrides.number_of(member);
    let Some(found) = instance.overrides().await else {
        return notes.get().overrides.clone().filter(|noted| noted.number > recorded);
    };
    // A microVM may have sent any number of names.
    let (sent, mut found) = (found, Overrides::default());
    found.merge(sent.clone());
    tracing::warn!(cluster = %cluster.spec.name, %member, settings = %found.listed(), "removed settings that are not in the spec");
    let next = numbered(notes.get().overrides.as_ref(), recorded, found);
    let saved = notes.change(|noted| noted.overrides = Some(next.clone())).map_err(|error| error.to_string());
    let forgotten = match saved {
        Ok(()) => instance.forget_overrides(&sent).await.map_err(|error| chain(&error)),
        failed => failed,
    };
    if let Err(error) = forgotten {
        tracing::error!(cluster = %cluster.spec.name, %member, %error, "cannot save which settings were removed");
    }
    (next.number > recorded).then_some(next)
}

/// Numbers a new batch of Postgres settings that were made outside the spec, so that the member can tell when the record has that batch. An
/// earlier batch that is not in the record yet is merged into it.
fn numbered(noted: Option<&OverridesSeen>, recorded: u32, mut found: Overrides) -> OverridesSeen {
    let unrecorded = noted.filter(|noted| noted.number > recorded);
    if let Some(earlier) = unrecorded {
        found.merge(earlier.found.clone());
    }
    OverridesSeen { number: unrecorded.map_or(recorded, |earlier| earlier.number).saturating_add(1), found }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_harmless_override_does_not_hide_an_unrecorded_risk() {
        let of = |name: &str, commits_at_risk| Overrides { names: [name.to_string()].into(), commits_at_risk };
        let risky = numbered(None, 4, of("synchronous_standby_names", true));
        let both = numbered(Some(&risky), 4, of("work_mem", false));
        assert_eq!((risky.number, both.number, both.found.names.len(), both.found.commits_at_risk), (5, 6, 2, true));
        assert_eq!(numbered(Some(&both), 6, of("jit", false)), OverridesSeen { number: 7, found: of("jit", false) });
    }
}
