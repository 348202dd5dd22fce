//! Verifies the reloads of a change of leader on the kept connection (`docs/decisions/0155-a-change-of-leader-keeps-its-connection.md`).
//! A new backend costs a login, and then several times as much to fill its caches.

use super::reload::{GENERATION, RULE_MISTAKES};
use crate::instance::connection::local_sql::{NoConnection, Sql};
use crate::instance::handle::applied_config::{Applied, DynamicConfig};
use crate::instance::{Instance, InstanceError};
use crate::slowness::stretch;
use pgstead_types::Tick;
use pgstead_types::report::ClientAccess;
use std::time::Duration;

/// After this long, new backends are asked instead.
const KEPT_TIME_MAX: Duration = Duration::from_secs(1);

/// Whether only a new backend can verify the change. An existing one gets its signal before the postmaster reads the access rules, so it
/// cannot show that they refuse anybody. A head's receiver has no certificate that a cut could remove.
fn needs_new_backend(before: &Applied, after: &Applied) -> bool {
    let was_settled = before.seen.as_ref() == Some(&before.wanted) && !before.senders_pending;
    let refuses_clients = before.wanted.access == ClientAccess::Open
        && (after.wanted.access == ClientAccess::Holding || after.consumers_wait);
    !was_settled
        || refuses_clients
        || before.wanted.admitted != after.wanted.admitted
        || before.clients != after.clients
        || before.wanted.upstream.as_ref().is_some_and(|follow| follow.source.is_some())
}

impl Instance {
    /// Like [`Instance::load_config`], but returns the kept connection. The caller gives it back with [`Instance::keep`].
    pub(crate) async fn load_config_warm(&self, wanted: DynamicConfig) -> Result<(Sql, u64), InstanceError> {
        let before = self.applied();
        let after = self.write_and_signal(wanted).await?;
        Ok((self.wait_warm(&before, &after).await?, after.generation))
    }

    /// Waits for the reload from `before` to `after`, and returns a connection that has loaded it. If the change refuses anybody, the
    /// postmaster has loaded the new access rules too.
    pub(crate) async fn wait_warm(&self, before: &Applied, after: &Applied) -> Result<Sql, NoConnection> {
        let (generation, needs_new) = (after.generation, needs_new_backend(before, after));
        let new = if needs_new { Some(self.wait_in_effect(generation).await?) } else { None };
        let kept = self.lock_kept().await.take();
        if let Some(sql) = kept
            && reaches(&sql, generation).await
            && (needs_new || matches!(sql.value("check the access rules for errors", RULE_MISTAKES).await, Ok(None)))
        {
            return Ok(sql);
        }
        // A new backend also gives the reason for any failure.
        match new {
            Some(sql) => Ok(sql),
            None => self.wait_in_effect(generation).await,
        }
    }
}

async fn reaches(sql: &Sql, generation: u64) -> bool {
    let until = Tick::now() + stretch(KEPT_TIME_MAX);
    while Tick::now() < until {
        let Ok(answer) = sql.value("read the configuration's generation", GENERATION).await else { return false };
        if answer.and_then(|text| text.parse::<u64>().ok()).is_some_and(|seen| seen >= generation) {
            return true;
        }
        crate::slowness::pause(Duration::from_micros(500)).await;
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::instance::handle::applied_config::{Admitted, Follow};
    use pgstead_types::report::Upstream;
    use pgstead_types::{Epoch, MemberId};

    #[test]
    fn only_a_change_that_may_refuse_somebody_needs_a_new_backend() {
        let needs = |before: &DynamicConfig, after: &DynamicConfig| {
            needs_new_backend(&Applied::fresh(before, Some(before)), &Applied::fresh(after, Some(before)))
        };
        let cut = DynamicConfig::at_start(ClientAccess::Open);
        let upstream = Some(Follow::new(Upstream::of(MemberId::from_u128(1), Epoch(1)), "a".to_string(), 1));
        let follows = DynamicConfig { upstream, ..cut.clone() };
        let admitted = Some(Admitted { epoch: Epoch(2), incarnations: Default::default() });
        let open = DynamicConfig { admitted, ..cut.clone() };
        let prepared = DynamicConfig { access: ClientAccess::Holding, ..open.clone() };
        assert!(!needs(&follows, &cut) && !needs(&cut, &follows) && !needs(&prepared, &open));
        assert!(needs(&cut, &prepared) && needs(&open, &prepared) && needs(&open, &cut));
        assert!(needs_new_backend(&Applied::fresh(&cut, Some(&follows)), &Applied::fresh(&cut, Some(&follows))));
    }
}
