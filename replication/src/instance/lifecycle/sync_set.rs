//! What a running leader is told: who may connect, who replicates, what a commit waits for.

use crate::instance::clients::terminate::{Senders, end_senders};
use crate::instance::connection::local_sql::Sql;
use crate::instance::handle::applied_config::{Admitted, DynamicConfig, SyncNames};
use crate::instance::handle::background_work::Purpose;
use crate::instance::slots::member_slots::{drop_slots, ensure_slots, one_of};
use crate::instance::{Instance, InstanceError};
use pgstead_types::record::SyncSet;
use pgstead_types::{Epoch, Incarnation, Tick};
use std::collections::BTreeSet;
use std::time::Duration;

/// For a caller that waits to the end, between two looks.
const CHECKPOINTS_PATIENCE: Duration = Duration::from_secs(60);
/// For WAL senders to take note of a changed set.
const SENDERS_TIME_MAX: Duration = Duration::from_secs(10);

impl Instance {
    /// Makes the leader's sync set, slots and replication identities those of the record. `epoch` is the leader's.
    pub async fn update_sync_set(
        &self,
        epoch: Epoch,
        sync_set: &SyncSet,
        admitted: &BTreeSet<Incarnation>,
    ) -> Result<(), InstanceError> {
        loop {
            match self.update_sync_set_within(epoch, sync_set, admitted, CHECKPOINTS_PATIENCE).await {
                Err(InstanceError::Checkpointing) => {}
                other => return other,
            }
        }
    }

    /// [`Instance::update_sync_set`]. Where commits did not wait before, it takes two checkpoints, minutes on a large
    /// Postgres: after `patience` the answer is [`InstanceError::Checkpointing`], and the set is not in effect then. Asked
    /// again for the same, it goes on waiting.
    pub async fn update_sync_set_within(
        &self,
        epoch: Epoch,
        sync_set: &SyncSet,
        admitted: &BTreeSet<Incarnation>,
        patience: Duration,
    ) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        let sql = Sql::connect(&self.config()).await?;
        if sql.is_in_recovery().await? {
            return Err(InstanceError::NotAPrimary);
        }
        let admitted = Admitted { epoch, incarnations: admitted.clone() };
        let dynamic = DynamicConfig {
            sync_names: SyncNames::Set(sync_set.clone()),
            admitted: Some(admitted.clone()),
            ..self.wanted()
        };
        let overridden = self.begin_set_repair(&sql).await?;
        let applied = self.applied();
        if applied.seen.as_ref() == Some(&dynamic) && applied.wanted == dynamic && !applied.senders_pending {
            // Only slots are not as they should be: nobody has to dial in again for that.
            return self.settle_slots(&sql, applied.generation, &admitted.incarnations).await;
        }
        let under_way = self.checkpoints_for(Purpose::Generation(applied.generation)).await;
        let generation = if under_way && applied.wanted == dynamic && !overridden {
            // All but the checkpoints is done, for this very file.
            applied.generation
        } else {
            let (generation, newly_synchronous) = self.load_sync_set(&sql, sync_set, &admitted, dynamic).await?;
            if !newly_synchronous {
                return self.settle_slots(&sql, generation, &admitted.incarnations).await;
            }
            generation
        };
        // Whether commits wait at all is for the checkpointer to say to the backends, when it has seen the reload. It looks
        // before each checkpoint; the one that it may be writing by the first request began before.
        if !self.checkpoints(Purpose::Generation(generation), 2, patience).await? {
            return Err(InstanceError::Checkpointing);
        }
        self.settle_slots(&sql, generation, &admitted.incarnations).await
    }

    /// The set is in effect, whatever becomes of slots: where users' have taken every place, those who have none wait.
    async fn settle_slots(
        &self,
        sql: &Sql,
        generation: u64,
        wanted: &BTreeSet<Incarnation>,
    ) -> Result<(), InstanceError> {
        drop_slots(sql, wanted).await?;
        self.note_set_seen(generation)?;
        ensure_slots(&self.config(), sql, wanted).await
    }

    /// Has every WAL sender go by the set. The generation of the configuration that says so, and whether commits wait by it
    /// that may not have waited before.
    async fn load_sync_set(
        &self,
        sql: &Sql,
        sync_set: &SyncSet,
        admitted: &Admitted,
        dynamic: DynamicConfig,
    ) -> Result<(u64, bool), InstanceError> {
        // Slots first: whoever is admitted finds its own.
        ensure_slots(&self.config(), sql, &admitted.incarnations).await.or_else(InstanceError::without_slots)?;
        // Known only when the last change of it was seen through: one that was cut short may have reached some senders.
        let applied = self.applied();
        let before = applied.seen.map(|seen| seen.sync_names).filter(|_| !applied.senders_pending);
        let (sql, generation) = self.load_config(dynamic).await?;
        if !self.runs_wanted_set(&sql).await? {
            let what = "another configuration file overrides synchronous_standby_names; see pg_file_settings".into();
            return Err(InstanceError::NotInEffect { what, waited: Duration::ZERO });
        }
        end_senders(&sql, Senders::AllBut(admitted)).await?;
        // Each WAL sender reads its configuration by itself, and with the old number it would release commits too early.
        // Nothing shows which number it goes by, so all dial in again when more acknowledgements are needed than before.
        let before_needed = match &before {
            Some(SyncNames::Set(set)) => Some(set.needed),
            Some(SyncNames::Nobody) => Some(u8::MAX),
            None => None,
        };
        if before_needed.is_none_or(|before| before < sync_set.needed) {
            end_senders(&sql, Senders::All).await?;
        }
        let left = match &before {
            Some(SyncNames::Set(before)) => before.members.difference(&sync_set.members).copied().collect(),
            Some(SyncNames::Nobody) | None => BTreeSet::new(),
        };
        wait_for_senders(&sql, sync_set, &left).await?;
        Ok((generation, sync_set.needed > 0 && before_needed.is_none_or(|before| before == 0)))
    }
}

/// Waits until every WAL sender counts as synchronous exactly when the set names it. One whose standby has not said yet
/// how far it is shows no priority, whatever it has loaded; if it is one of those who have `left` the set, that is
/// waited for, a moment after it has connected.
async fn wait_for_senders(sql: &Sql, sync_set: &SyncSet, left: &BTreeSet<Incarnation>) -> Result<(), InstanceError> {
    let (listed, left) = (one_of("application_name", &sync_set.members), one_of("application_name", left));
    let text = format!(
        "SELECT count(*) FROM pg_stat_replication WHERE state IN ('startup', 'catchup', 'streaming', 'stopping') \
         AND CASE WHEN flush_lsn IS NULL THEN {left} ELSE (sync_priority > 0) <> ({listed}) END"
    );
    let begun = Tick::now();
    loop {
        let unaware = sql.value("query the state of the WAL senders", &text).await?;
        if unaware.as_deref() == Some("0") {
            return Ok(());
        }
        let waited = Tick::now().since(begun);
        if waited > SENDERS_TIME_MAX {
            let what = format!("{} WAL senders still use the old sync set", unaware.unwrap_or_default());
            return Err(InstanceError::NotInEffect { what, waited });
        }
        tokio::time::sleep(Duration::from_millis(3)).await;
    }
}
