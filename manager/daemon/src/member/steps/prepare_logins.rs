//! Sets up the roles and passwords that logins need, before a member admits clients or standbys.

use super::execute::{ExecuteError, Executor};
use pgstead_replication::instance::{Isolation, ObjectsWanted, PasswordsSeen};
use pgstead_types::Tick;
use std::time::Duration;

/// How long one step waits for a fork's standby to replay the leader's password changes. The task then observes the member and waits again.
const ISOLATION_WAIT: Duration = Duration::from_millis(500);
/// Clients wait this long at most for pending passwords. A prepared transaction can hold a role's lock for any time.
const PASSWORDS_WAIT: Duration = Duration::from_secs(5);

impl Executor<'_> {
    /// Waits until a standby that started from a seed snapshot has replayed the leader's password changes. Until then it has the source
    /// cluster's passwords.
    pub(super) async fn await_isolation(&self) -> Result<(), ExecuteError> {
        if self.cluster.seed_of(self.record()?).is_none() {
            return Ok(());
        }
        let begun = Tick::now();
        while !self.instance.is_isolated(self.cluster.id).await? {
            if Tick::now().since(begun) > ISOLATION_WAIT {
                return Err(ExecuteError::NotIsolated);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        Ok(())
    }

    /// Sets up the roles that logins need before a leader admits clients. The data of a fork or a backup may lack the gateways' role.
    pub(super) async fn prepare_logins(&self) -> Result<(), ExecuteError> {
        self.isolate().await?;
        self.restrict_imported_roles().await?;
        self.set_pending_passwords().await;
        // Admit clients in any case. Those without channel binding can log in, and the upkeep repairs the role.
        if let Err(error) = self.instance.ensure_gateway_role_once().await {
            tracing::warn!(cluster = %self.cluster.spec.name, %error, "cannot make the gateways' role");
        }
        Ok(())
    }

    /// After an undo, the data still has the passwords from before, also those of roles that were dropped since. Clients are admitted
    /// even if this fails, and the upkeep tries again.
    async fn set_pending_passwords(&self) {
        if self.cluster.secrets.roles.waiting.is_empty() {
            return;
        }
        let mut wanted = ObjectsWanted { passwords: self.cluster.passwords(), ..ObjectsWanted::default() };
        wanted.passwords.retain(|_, held| held.waits);
        let (mut seen, mut created) = (PasswordsSeen::default(), Vec::new());
        let work = self.instance.ensure_objects(&wanted, &mut seen, &mut created, self.cluster.revision);
        let error = match tokio::time::timeout(PASSWORDS_WAIT, work).await {
            Ok(Ok(_)) => return,
            Ok(Err(error)) => error.to_string(),
            Err(late) => late.to_string(),
        };
        tracing::warn!(cluster = %self.cluster.spec.name, %error, "admits clients before their new passwords are set");
    }

    /// The roles were checked when the promotion was requested, but the source could change them until it stopped.
    async fn restrict_imported_roles(&self) -> Result<(), ExecuteError> {
        let record = self.context.consensus.record();
        let Some(import) = record.imports.get(&self.cluster.id) else { return Ok(()) };
        let roles = self.instance.restrict_imported_roles(self.cluster.id, &import.allowed_superusers).await?;
        if !roles.is_empty() {
            tracing::warn!(cluster = %self.cluster.spec.name, ?roles, "imported roles have lost REPLICATION or LOGIN");
        }
        Ok(())
    }

    /// Gives a fork or a restored cluster its own passwords, once.
    pub(super) async fn isolate(&self) -> Result<(), ExecuteError> {
        let (source, keeps_passwords, verifiers) = match (&self.cluster.forked, &self.cluster.restored) {
            (Some(from), _) => (&from.name, from.keeps_passwords, &from.verifiers),
            (_, Some(from)) => (&from.name, from.keeps_passwords, &from.verifiers),
            (None, None) => return Ok(()),
        };
        // A fork that was asked to keep the passwords in its snapshot does not apply the record's newer passwords. The exception is a
        // rollback, in which the fork replaces its source cluster.
        let recorded_hold = !keeps_passwords || self.cluster.takes_place.is_some();
        let recorded = recorded_hold.then_some(&self.cluster.secrets.roles.known);
        let isolation = Isolation {
            cluster: self.cluster.id,
            owner: self.cluster.spec.owner.clone(),
            owner_password: self.cluster.secrets.owner_password.clone(),
            passwords: recorded.cloned().unwrap_or_default(),
            keeps_passwords,
            verifiers: verifiers.clone(),
        };
        if self.instance.isolate(&isolation).await? {
            tracing::info!(cluster = %self.cluster.spec.name, %source, "a fork has passwords of its own");
        }
        Ok(())
    }
}
