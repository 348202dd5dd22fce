//! Admits clients, holds them back, or makes their transactions read-only, on a running Postgres.

use super::terminate::end_writers;
use crate::instance::handle::applied_config::DynamicConfig;
use crate::instance::{Instance, InstanceError};
use pgstead_types::report::ClientAccess;

impl Instance {
    /// Admits clients. Consumers of logical slots stay blocked until all possibly incomplete copies of slots are dropped. Other clients do
    /// not wait for that.
    pub async fn open_clients(&self) -> Result<(), InstanceError> {
        let wait = {
            let _changing = self.changing.lock().await;
            let wait = self.hold_consumers().await?;
            let dynamic = DynamicConfig { access: ClientAccess::Open, ..self.wanted() };
            let (sql, generation) = self.load_config_warm(dynamic).await?;
            self.keep(sql);
            self.note_access_seen(generation)?;
            wait
        };
        self.checkpoint_timeline().await;
        if wait && let Err(error) = self.settle_waiting_consumers().await {
            tracing::warn!(%error, "consumers of logical slots are blocked for now");
        }
        Ok(())
    }

    /// Rejects new clients in `pg_hba.conf` and disconnects the existing ones.
    pub async fn hold_clients(&self) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        let dynamic = DynamicConfig { access: ClientAccess::Holding, ..self.wanted() };
        let (sql, generation) = self.load_config(dynamic).await?;
        self.end_clients(&sql).await?;
        self.note_access_seen(generation)
    }

    /// Rejects new clients in `pg_hba.conf`. The existing ones continue.
    pub async fn reject_new_clients(&self) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        let dynamic = DynamicConfig { access: ClientAccess::Holding, ..self.wanted() };
        let (_, generation) = self.load_config(dynamic).await?;
        self.note_access_seen(generation)
    }

    /// Sets `default_transaction_read_only`, and when turning it on terminates the sessions whose transactions have written. Other sessions
    /// continue. A session can still request a read-write transaction; only [`Instance::hold_clients`] stops that.
    pub async fn limit_writes(&self, read_only: bool) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        let dynamic = DynamicConfig { read_only, ..self.wanted() };
        let (sql, generation) = self.load_config(dynamic).await?;
        if read_only {
            end_writers(&sql).await?;
        }
        self.note_access_seen(generation)
    }
}
