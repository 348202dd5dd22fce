//! Changes the sync set of a running leader: the standbys that commits wait for, the incarnations that may replicate, and their slots.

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

/// How long each round of [`Instance::update_sync_set`] waits for its checkpoints before it starts the next round.
const CHECKPOINTS_PATIENCE: Duration = Duration::from_secs(60);
/// How long WAL senders may take to load a changed `synchronous_standby_names`.
const SENDERS_TIME_MAX: Duration = Duration::from_secs(10);

impl Instance {
    /// Applies the recorded sync set to the leader, and gives the `admitted` incarnations slots and replication access. `epoch` is the
    /// leader's.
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

    /// Like [`Instance::update_sync_set`], with a time limit. Turning synchronous replication on takes two checkpoints, which can last
    /// minutes. After `patience` this returns [`InstanceError::Checkpointing`], and the set is not in effect yet. A repeated call with the
    /// same arguments waits for the same checkpoints.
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
            // The sync set is already in effect. Only the members' slots may need repair, so no standby has to reconnect.
            return self.settle_slots(&sql, applied.generation, &admitted.incarnations).await;
        }
        let under_way = self.checkpoints_for(Purpose::Generation(applied.generation)).await;
        let generation = if under_way && applied.wanted == dynamic && !overridden {
            // An earlier call has loaded this sync set, so only wait for the checkpoints that it started to put the set into effect.
            applied.generation
        } else {
            let (generation, newly_synchronous) = self.load_sync_set(&sql, sync_set, &admitted, dynamic).await?;
            if !newly_synchronous {
                return self.settle_slots(&sql, generation, &admitted.incarnations).await;
            }
            generation
        };
        // Backends wait for standbys only after the checkpointer has processed the reload and set a flag in shared memory. It does so
        // before each checkpoint. The first requested checkpoint may have begun before the reload, so two are needed.
        if !self.checkpoints(Purpose::Generation(generation), 2, patience).await? {
            return Err(InstanceError::Checkpointing);
        }
        self.settle_slots(&sql, generation, &admitted.incarnations).await
    }

    /// Drops unwanted slots, marks the sync set as in effect, and creates missing slots. The set is in effect even if users have taken all
    /// of `max_replication_slots`; standbys without a slot then wait.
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

    /// Makes every WAL sender use the new sync set. Returns the generation of the new configuration files, and true if this change may have
    /// turned synchronous replication on.
    async fn load_sync_set(
        &self,
        sql: &Sql,
        sync_set: &SyncSet,
        admitted: &Admitted,
        dynamic: DynamicConfig,
    ) -> Result<(u64, bool), InstanceError> {
        // Create the slots first, so that every standby finds its slot as soon as it is admitted.
        ensure_slots(&self.config(), sql, &admitted.incarnations).await.or_else(InstanceError::without_slots)?;
        // Treat the previous sync set as unknown if the change to it was interrupted, because only some WAL senders may have loaded it.
        let applied = self.applied();
        let before = applied.seen.map(|seen| seen.sync_names).filter(|_| !applied.senders_pending);
        let (sql, generation) = self.load_config(dynamic).await?;
        if !self.runs_wanted_set(&sql).await? {
            let what = "another configuration file overrides synchronous_standby_names; see pg_file_settings".into();
            return Err(InstanceError::NotInEffect { what, waited: Duration::ZERO });
        }
        end_senders(&sql, Senders::AllBut(admitted)).await?;
        // Make all standbys reconnect when the number of acknowledgements that a commit needs grows. Each WAL sender reloads the
        // configuration on its own, and with the old number it would release commits too early. No view shows which number a sender uses.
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

/// Waits until exactly the WAL senders of the sync set have a `sync_priority`. A sender shows no priority until its standby has reported a
/// flush position. For standbys that have `left` the set, this also waits for that report, which comes soon after they connect.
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
        crate::slowness::pause(Duration::from_millis(3)).await;
    }
}
