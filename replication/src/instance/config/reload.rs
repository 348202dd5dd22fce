//! Writes the configuration files, signals the postmaster, and verifies that new backends use the new configuration.

use super::alter_system::{AUTO_CONF, Server};
use super::certificate_check::check_shown_certificate;
use super::pg_hba;
use super::postgresql_conf::{conf_path, render_conf};
use crate::files::{self, Survives};
use crate::instance::connection::local_sql::{NoConnection, Sql};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::disk::promotion_file::was_promoted;
use crate::instance::disk::slot_copies_file::may_have_copies;
use crate::instance::handle::applied_config::{Applied, DynamicConfig, SettingsAndTls};
use crate::instance::{Instance, InstanceError};
use pgstead_types::Tick;
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::sync::PoisonError;
use std::time::Duration;

/// From a reload to its effect. It takes a few milliseconds; a postmaster that needs this long is not well.
const EFFECT_TIME_MAX: Duration = Duration::from_secs(10);

impl Instance {
    /// Writes the server's certificates and all three configuration files for a shape, without telling anyone.
    async fn write_files(&self, applied: &Applied) -> Result<(), InstanceError> {
        let config = self.config();
        let local_users = self.local_users().await?;
        let applied = applied.clone();
        on_disk("write the configuration in", &config.run_dir.clone(), move || {
            let owner = config.owner();
            let write =
                |name: &str, bytes: &[u8]| files::ensure(&config.run_file(name), bytes, owner, Survives::Processes);
            config.ensure_tls_directory()?;
            write("tls/ca.crt", config.tls.ca_pem.as_bytes())?;
            write("tls/server.crt", config.tls.cert_pem.as_bytes())?;
            write("tls/server.key", config.tls.key_pem.expose().as_bytes())?;
            write("pg_hba.conf", pg_hba::render_hba(&pg_hba::Rules::of(&config, &applied)).as_bytes())?;
            write("pg_ident.conf", pg_hba::render_ident(&local_users, applied.wanted.admitted.as_ref()).as_bytes())?;
            // Last: its generation vouches for the two before it.
            write("postgresql.conf", render_conf(&config, &applied).as_bytes())?;
            // ALTER SYSTEM would override the file.
            files::ensure(&config.data_dir.join(AUTO_CONF), b"", owner, Survives::Processes)
        })
        .await
    }

    /// Takes note of a shape and writes it. Nobody has been told yet.
    pub(crate) async fn write_config(
        &self,
        wanted: DynamicConfig,
        forget_seen: bool,
    ) -> Result<Applied, InstanceError> {
        let config = self.config();
        // Writing the files empties `postgresql.auto.conf`, which must not happen unnoticed.
        self.remove_overrides(if forget_seen { Server::Stopped } else { Server::Running }).await?;
        let (may_have_copies, leads) = (may_have_copies(&self.config()), was_promoted(&self.config()));
        let applied = {
            let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
            applied.generation += 1;
            applied.want(wanted);
            applied.note_slots(config.major, may_have_copies);
            applied.leads = leads;
            if forget_seen {
                applied.seen = None;
                applied.set_overridden = false;
            }
            if applied.presented.as_ref() != Some(&SettingsAndTls::of(&config)) {
                applied.presented = None;
            }
            applied.clone()
        };
        applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        self.write_files(&applied).await?;
        Ok(applied)
    }

    /// Notes that the wanted shape is in effect.
    pub(crate) fn note_seen(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        if applied.generation == generation {
            applied.note_seen();
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// See [`Applied::note_set_seen`].
    pub(crate) fn note_set_seen(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        if applied.generation == generation {
            applied.note_set_seen();
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// Notes that nobody connects by other rules than the wanted ones; see [`Applied::note_access_seen`].
    pub(crate) fn note_access_seen(&self, generation: u64) -> Result<(), InstanceError> {
        let config = self.config();
        let mut applied = self.applied.lock().unwrap_or_else(PoisonError::into_inner);
        if applied.generation == generation {
            applied.note_access_seen();
            applied.save(&config).map_err(InstanceError::file("write", &config.run_file("applied.json")))?;
        }
        Ok(())
    }

    /// SIGHUP to the postmaster, through the guard's knowledge of who that is. Works while nobody can connect.
    pub(crate) async fn signal_reload(&self) -> Result<(), InstanceError> {
        let status = self.guard_status().await?.ok_or(InstanceError::NotRunning)?;
        let postmaster = status.postmaster.ok_or(InstanceError::NotRunning)?;
        let told = postmaster.signal(Signal::HUP).map_err(InstanceError::file("signal", &conf_path(&self.config())))?;
        if told { Ok(()) } else { Err(InstanceError::NotRunning) }
    }

    /// Waits until a backend is born with this generation, which means that the postmaster has read the files: it loads
    /// `pg_hba.conf` and `pg_ident.conf` in the same breath, and keeps the old ones where they have mistakes, so those
    /// are asked for as well. The connection that was born last is returned.
    pub(crate) async fn wait_in_effect(&self, generation: u64) -> Result<Sql, NoConnection> {
        let config = self.config();
        let begun = Tick::now();
        let failed = |what| {
            let waited = Tick::now().since(begun);
            NoConnection::Other(InstanceError::NotInEffect { what, waited })
        };
        // Only the first attempt can find a Postgres that has never accepted connections.
        let gone = |why: NoConnection| NoConnection::Other(why.into());
        let mut first = true;
        loop {
            let connecting = Sql::try_connect(&config).await;
            let sql = if std::mem::take(&mut first) { connecting? } else { connecting.map_err(gone)? };
            let asking = sql.value("read the configuration's generation", "SHOW pgstead.generation").await;
            let answer = asking.map_err(NoConnection::Other)?;
            if answer.as_deref().and_then(|text| text.parse::<u64>().ok()).is_some_and(|seen| seen >= generation) {
                // Any backend reads the files themselves for this.
                let mistakes = "SELECT string_agg(error, '; ') FROM (SELECT error FROM pg_hba_file_rules \
                                UNION ALL SELECT error FROM pg_ident_file_mappings) AS rules WHERE error IS NOT NULL";
                let found = self.query_kept("check the access rules for errors", mistakes).await.map_err(gone)?;
                return match found.into_iter().next().flatten() {
                    None => Ok(sql),
                    Some(what) => Err(failed(what)),
                };
            }
            if Tick::now().since(begun) > EFFECT_TIME_MAX {
                return Err(failed(format!("backends still start with generation {answer:?} instead of {generation}")));
            }
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Changes the shape of a running, accepting Postgres and returns once it is seen in effect on new backends. What is
    /// left for the caller, such as WAL senders and clients of the old shape, comes before [`Instance::note_seen`].
    pub(crate) async fn load_config(&self, wanted: DynamicConfig) -> Result<(Sql, u64), InstanceError> {
        let applied = self.write_config(wanted, false).await?;
        self.signal_reload().await?;
        let sql = self.wait_in_effect(applied.generation).await?;
        Ok((sql, applied.generation))
    }

    /// Notes that the files of this generation were loaded, certificates and settings with them. That is for who has seen it: a step that
    /// only changes the shape leaves it to [`Instance::reload`].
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

    /// Whether a running Postgres is known to have the settings and certificates of the [`InstanceConfig`]. Survives the
    /// daemon: one that was killed between taking a change and loading it finds it not loaded.
    pub fn has_loaded_config(&self) -> bool {
        self.applied().presented.as_ref() == Some(&SettingsAndTls::of(&self.config()))
    }

    /// Grows each time the files are written.
    pub fn generation(&self) -> u64 {
        self.applied().generation
    }

    /// Settings of the files whose new values a running Postgres takes only at its next start.
    pub async fn waiting_for_restart(&self) -> Result<BTreeSet<String>, InstanceError> {
        // A new one: a backend that is there may not have read the files yet.
        let sql = Sql::connect(&self.config()).await?;
        let names = sql
            .values("list the settings pending a restart", "SELECT name FROM pg_settings WHERE pending_restart")
            .await?;
        Ok(names.into_iter().flatten().collect())
    }

    /// Brings changed settings and certificates of the [`InstanceConfig`] to a running Postgres.
    pub async fn reload(&self) -> Result<(), InstanceError> {
        let _changing = self.changing.lock().await;
        // Keeps what was left unfinished unfinished: only a step that saw its own change says so.
        let applied = self.applied();
        let settled = !applied.senders_pending && applied.seen.as_ref() == Some(&applied.wanted);
        let (_, generation) = self.load_config(self.wanted()).await?;
        check_shown_certificate(&self.config()).await?;
        self.note_loaded(generation)?;
        if settled { self.note_seen(generation) } else { Ok(()) }
    }
}
