//! Makes a standby a relay, which replicates to the cascaded standbys that the record names.

use crate::instance::clients::terminate::{Senders, end_senders};
use crate::instance::connection::local_sql::Sql;
use crate::instance::handle::applied_config::{Admitted, DynamicConfig};
use crate::instance::slots::member_slots::ensure_slots;
use crate::instance::{Instance, InstanceError};
use pgstead_types::{Epoch, Incarnation};
use std::collections::BTreeSet;

impl Instance {
    /// Lets exactly `incarnations` stream from this standby, and gives each a slot. The standby must itself stream from the leader of
    /// `epoch`. [`Instance::cut_upstream`] also disconnects these cascaded standbys.
    pub async fn relay(&self, epoch: Epoch, incarnations: &BTreeSet<Incarnation>) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        let sql = Sql::connect(&self.config()).await?;
        if !sql.is_in_recovery().await? {
            return Err(InstanceError::NotAStandby);
        }
        let wanted = self.wanted();
        let streams =
            wanted.upstream.as_ref().is_some_and(|follow| follow.of.epoch == epoch && follow.of.relay.is_none());
        // An empty set of cascaded standbys is allowed even without an upstream, so that a former relay can revoke their replication
        // access.
        if !streams && !incarnations.is_empty() {
            return Err(InstanceError::NothingToRelay { epoch });
        }
        // Create the slots first, so that every standby finds its slot as soon as it is admitted.
        ensure_slots(&self.config(), &sql, incarnations).await.or_else(InstanceError::without_slots)?;
        let admitted = Admitted { epoch, incarnations: incarnations.clone() };
        let dynamic = DynamicConfig { admitted: (!incarnations.is_empty()).then(|| admitted.clone()), ..wanted };
        let (sql, generation) = self.load_config(dynamic).await?;
        end_senders(&sql, Senders::AllBut(&admitted)).await?;
        self.note_seen(generation)?;
        ensure_slots(&self.config(), &sql, incarnations).await
    }
}
