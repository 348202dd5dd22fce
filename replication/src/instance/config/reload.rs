//! Writes the configuration files, signals the postmaster, and verifies that new backends use the new configuration.

use super::alter_system::Server;
use super::certificate_check::check_shown_certificate;
use super::postgresql_conf::{conf_path, render_conf};
use super::{archive_script, ldap_client, optional_features, pg_hba};
use crate::atomic_files::{self, Survives};
use crate::instance::connection::local_sql::{NoConnection, Sql};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::promotion_file::was_promoted;
use crate::instance::disk::slot_copies_file::may_have_copies;
use crate::instance::handle::applied_config::{Applied, DynamicConfig, Lz4Test, SettingsAndTls};
use crate::instance::handle::client_rules_state::ClientRulesState;
use crate::instance::{Instance, InstanceError};
use crate::postgres_programs::Program;
use crate::slowness::stretch;
use crate::tablespaces;
use pgstead_types::Tick;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

/// How long a reload may take to reach new backends. It normally takes a few milliseconds; a postmaster that needs this long is unhealthy.
const EFFECT_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) const GENERATION: &str = "SHOW pgstead.generation";
/// These views parse the files on each query, so a connection from before the reload can check them.
pub(super) const RULE_MISTAKES: &str = "SELECT string_agg(error, '; ') FROM (SELECT error FROM pg_hba_file_rules \
     UNION ALL SELECT error FROM pg_ident_file_mappings) AS rules WHERE error IS NOT NULL";

/// No member replays a source's `CREATE TABLESPACE`. The rest of the source's WAL is replayed during the promotion, so the guard stays until
/// the member leads, or follows a leader.
fn guard_tablespaces(config: &crate::InstanceConfig, applied: &Applied) -> std::io::Result<()> {
    let upstream = applied.wanted.upstream.as_ref();
    let has_leader = applied.leads || upstream.is_some_and(|follow| follow.source.is_none() && !follow.from_head);
    match (config.follows, has_leader) {
        (true, _) => tablespaces::forbid_changes(&config.data_dir),
        (false, true) => tablespaces::allow_changes(&config.data_dir),
        (false, false) => Ok(()),
    }
}

impl Instance {
    /// Writes the server's certificates and all three configuration files, without reloading Postgres.
    async fn write_files(&self, applied: &Applied) -> Result<(), InstanceError> {
        let config = self.config();
        let local_users = self.local_users().await?;
        let applied = applied.clone();
        on_disk("write the configuration in", &config.run_dir.clone(), move || {
            let owner = config.owner();
            let write = |name: &str, bytes: &[u8]| {
                atomic_files::ensure(&config.run_file(name), bytes, owner, Survives::Processes)
            };
            guard_tablespaces(&config, &applied)?;
            config.ensure_tls_directory()?;
            write("tls/ca.crt", config.tls.ca_pem.as_bytes())?;
            if let Some(roots) = &config.tls.client_roots_pem {
                write(config.tls.client_roots_file(), roots.as_bytes())?;
            }
            write("tls/server.crt", config.tls.cert_pem.as_bytes())?;
            write("tls/server.key", config.tls.key_pem.expose().as_bytes())?;
            ldap_client::write_files(&config)?;
            archive_script::write(&config)?;
            write("pg_hba.conf", pg_hba::render_hba(&pg_hba::Rules::of(&config, &applied)).as_bytes())?;
            write("pg_ident.conf", pg_hba::render_ident(&local_users, applied.wanted.admitted.as_ref()).as_bytes())?;
            // Write `postgresql.conf` last, so that a backend with its generation also has the new `pg_hba.conf` and `pg_ident.conf`.
            write("postgresql.conf", render_conf(&config, &applied).as_bytes())
        })
        .await
    }

    /// Tests each installation once, and only before a start. A reload must not wait for a program.
    async fn test_lz4(&self) {
        let config = self.config();
        let (programs, applied) = (config.programs(), || self.applied.lock().unwrap_or_else(PoisonError::into_inner));
        let program = programs.file_of(Program::Postgres);
        let is_known = applied().lz4_test.as_ref().is_some_and(|test| test.program == program);
        if !is_known && config.settings.iter().any(|(name, value)| optional_features::is_lz4(name, value)) {
            let is_missing = optional_features::lacks_lz4(&programs).await;
            applied().lz4_test = Some(Lz4Test { program, is_missing });
        }
    }

    /// Saves the `wanted` configuration in `applied.json` and writes the configuration files, without reloading Postgres. Pass
    /// `forget_seen` if Postgres is stopped, to forget which configuration was last verified to be in effect.
    pub(crate) async fn write_config(
        &self,
        wanted: DynamicConfig,
        forget_seen: bool,
    ) -> Result<Applied, InstanceError> {
        let config = self.config();
        // Settings from `ALTER SYSTEM` would override `postgresql.conf`.
        self.remove_overrides(if forget_seen { Server::Stopped } else { Server::Running }).await?;
        if forget_seen {
            self.test_lz4().await;
        }
        let (may_have_copies, leads) = (may_have_copies(&self.config()), was_promoted(&self.config()));
        let applied = {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.generation += 1;
            applied.want(wanted);
            applied.clients.want(&config.clients);
            applied.note_slots(config.major, may_have_copies);
            applied.leads = leads;
            if forget_seen {
                applied.seen = None;
                applied.set_overridden = false;
                applied.end_slow_retries();
                // A stopped Postgres has no sessions, and may start from another build, which accepts other lines.
                applied.clients = ClientRulesState { written: config.clients.clone(), ..ClientRulesState::default() };
            }
            applied.clients.deny(&config.denied);
            applied.clients.links.clone_from(&config.links);
            applied.clients.sessions_pending &= !forget_seen;
            if applied.presented.as_ref() != Some(&SettingsAndTls::of(&config)) {
                applied.presented = None;
            }
            applied.clone()
        };
        applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        self.write_files(&applied).await?;
        Ok(applied)
    }

    /// Records that Postgres uses the configuration files of this generation, unless newer files have been written since.
    pub(crate) fn note_seen(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        if applied.generation == generation {
            applied.note_seen();
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// Records that Postgres uses the sync set from this generation of the configuration files. See [`Applied::note_set_seen`].
    pub(crate) fn note_set_seen(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        if applied.generation == generation {
            applied.note_set_seen();
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// Records that Postgres admits or rejects clients as this generation of the configuration files says. See
    /// [`Applied::note_access_seen`].
    pub(crate) fn note_access_seen(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        if applied.generation == generation {
            applied.note_access_seen();
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// Sends SIGHUP to the postmaster, whose pid the guard knows. This works even while Postgres accepts no connections.
    pub(crate) async fn signal_reload(&self) -> Result<(), InstanceError> {
        let status = self.guard_status().await?.ok_or(InstanceError::NotRunning)?;
        let postmaster = status.postmaster.ok_or(InstanceError::NotRunning)?;
        let told = postmaster.signal(Signal::HUP).map_err(InstanceError::file("signal", &conf_path(&self.config())))?;
        if told { Ok(()) } else { Err(InstanceError::NotRunning) }
    }

    /// Waits until a new backend shows this generation, and returns its connection. The postmaster has then reloaded `pg_hba.conf` and
    /// `pg_ident.conf` too. It keeps the old rules if the new files have errors, so this also checks for those.
    pub(crate) async fn wait_in_effect(&self, generation: u64) -> Result<Sql, NoConnection> {
        let config = self.config();
        let begun = Tick::now();
        let failed = |what| {
            let waited = Tick::now().since(begun);
            NoConnection::Other(InstanceError::NotInEffect { what, waited })
        };
        // While waiting for the reload, only the first failed connection can mean that Postgres is still starting. A failure after a
        // successful connection means that Postgres has stopped.
        let gone = |why: NoConnection| NoConnection::Other(why.into());
        let mut first = true;
        loop {
            let connecting = Sql::try_connect(&config).await;
            let sql = if std::mem::take(&mut first) { connecting? } else { connecting.map_err(gone)? };
            let asking = sql.value("read the configuration's generation", GENERATION).await;
            let answer = asking.map_err(NoConnection::Other)?;
            if answer.as_deref().and_then(|text| text.parse::<u64>().ok()).is_some_and(|seen| seen >= generation) {
                let found = self.query_kept("check the access rules for errors", RULE_MISTAKES).await.map_err(gone)?;
                return match found.into_iter().next().flatten() {
                    None => Ok(sql),
                    Some(what) => Err(failed(what)),
                };
            }
            if Tick::now().since(begun) > stretch(EFFECT_TIME_MAX) {
                return Err(failed(format!("backends still start with generation {answer:?} instead of {generation}")));
            }
            crate::slowness::pause(Duration::from_millis(2)).await;
        }
    }

    /// Writes and reloads the configuration of a running Postgres, and returns when new backends use it. The caller must then deal with
    /// existing WAL senders and clients before it calls [`Instance::note_seen`].
    pub(crate) async fn load_config(&self, wanted: DynamicConfig) -> Result<(Sql, u64), InstanceError> {
        let generation = self.write_and_signal(wanted).await?.generation;
        Ok((self.wait_in_effect(generation).await?, generation))
    }

    pub(super) async fn write_and_signal(&self, wanted: DynamicConfig) -> Result<Applied, InstanceError> {
        let mut applied = self.write_config(wanted, false).await?;
        if applied.has_unchecked_client_lines() {
            // Unchecked lines are safe to load, so a failed check must not stop a change of leader. The next reload repeats it.
            if let Err(error) = self.check_client_lines().await {
                tracing::debug!(%error, "cannot check the rules for clients now");
            }
            applied = self.write_config(applied.wanted, false).await?;
        }
        self.signal_reload().await?;
        Ok(applied)
    }

    /// Records that Postgres has loaded the settings and certificates of this generation. Only a start and [`Instance::reload`] call this,
    /// because other steps do not verify the certificate.
    pub(crate) fn note_loaded(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        let loaded = Some(SettingsAndTls::of(&config));
        if applied.generation == generation && applied.presented != loaded {
            applied.presented = loaded;
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// True if Postgres is known to have loaded the settings and certificates of the [`InstanceConfig`](crate::InstanceConfig). The answer
    /// is saved on disk, so a daemon that was killed before a reload still knows that the reload is due.
    pub fn has_loaded_config(&self) -> bool {
        let config = self.config();
        let applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        applied.presented.as_ref().is_some_and(|presented| presented.is_of(&config))
            && applied.enforces(&config.clients)
            && applied.clients.denied == config.denied
            && applied.clients.links == config.links
    }

    /// Like [`Instance::has_loaded_config`], but the rules for clients need not be in force yet.
    pub fn has_loaded_certificates(&self) -> bool {
        let config = self.config();
        let applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        applied.presented.as_ref().is_some_and(|presented| presented.is_of(&config))
    }

    /// A counter that increases with every write of the configuration files.
    pub fn generation(&self) -> u64 {
        self.applied.lock().unwrap_or_else(PoisonError::into_inner).generation
    }

    /// The settings whose changed values take effect only after a restart (`pending_restart`).
    pub async fn waiting_for_restart(&self) -> Result<BTreeSet<String>, InstanceError> {
        // Use a new connection, because an existing backend may not have processed the reload yet.
        let sql = Sql::connect(&self.config()).await?;
        let names = sql
            .values("list the settings pending a restart", "SELECT name FROM pg_settings WHERE pending_restart")
            .await?;
        Ok(names.into_iter().flatten().collect())
    }

    /// Reloads a running Postgres with the current settings and certificates of the [`InstanceConfig`](crate::InstanceConfig).
    pub async fn reload(&self) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        // If an earlier change of configuration was interrupted, this reload must not record it as verified. Only the step that began the
        // change may do so, after checking its effect.
        let applied = self.applied();
        let settled = !applied.senders_pending && applied.seen.as_ref() == Some(&applied.wanted);
        let (sql, generation) = self.load_config(self.wanted()).await?;
        // The options of the old connection were chosen for the old settings.
        self.keep(sql);
        check_shown_certificate(&self.config()).await?;
        self.note_loaded(generation)?;
        if settled { self.note_seen(generation) } else { Ok(()) }
    }
}
