//! Observes, starts and stops the Postgres in a microVM. The guest's word that Postgres is down only makes the host kill the monitor.

use super::data_disk;
use super::link::{Contact, Lane};
use super::machine::Machine;
use crate::guard::StopMode;
use crate::instance::{InstanceError, StartAs, Started};
use crate::vm::wire::{Ask, Inspected, failed};
use pgstead_nofollow as fs;
use pgstead_types::Bytes;
use pgstead_types::report::{DataSeen, PostgresSeen};
use serde::de::DeserializeOwned;
use std::time::Duration;

impl Machine {
    async fn look<T: DeserializeOwned>(&self, ask: Ask) -> Result<T, InstanceError> {
        let answer = tokio::time::timeout(self.answer_time(), self.ask(Lane::Asks, ask)).await;
        answer.map_err(|_| failed(format!("gave no answer within {:?}", self.answer_time())))?
    }

    /// True if a monitor runs whose guest may have a Postgres.
    pub fn may_run_postgres(&self) -> bool {
        let saved = self.saved();
        saved.started && saved.booted.as_ref().is_some_and(|booted| booted.monitor.is_alive())
    }

    pub fn has_whole_data(&self) -> bool {
        matches!(self.saved().inspected, Some(Inspected { data: DataSeen::Present(_), .. }))
    }

    pub fn answers(&self) -> bool {
        self.link().is_some_and(|link| link.contact() == Contact::Answers)
    }

    pub async fn runs(&self) -> Result<bool, InstanceError> {
        Ok(self.may_run_postgres() && self.look(Ask::Runs).await?)
    }

    /// A new guest counts its configurations from zero again, so the boot is part of the number.
    pub async fn generation(&self) -> u64 {
        let boot = self.saved().booted.as_ref().map_or(0, |booted| booted.monitor.start_time);
        (boot << 24).wrapping_add(self.look(Ask::Generation).await.unwrap_or(0))
    }

    pub async fn probe(&self) -> PostgresSeen {
        let seen = self.observe_postgres().await;
        seen.unwrap_or_else(|error| PostgresSeen::Unresponsive { why: error.with_causes() })
    }

    async fn observe_postgres(&self) -> Result<PostgresSeen, InstanceError> {
        let status = self.outer.guard_status().await?;
        let (monitor, started) = {
            let saved = self.saved();
            (saved.booted.as_ref().map(|booted| booted.monitor), saved.started)
        };
        let is_gone =
            status.as_ref().is_none_or(|status| status.tree_empty) && !monitor.is_some_and(|it| it.is_alive());
        let is_guarded = monitor.is_some() && status.and_then(|status| status.postmaster) == monitor;
        if !is_gone && !is_guarded {
            // No lease binds this monitor, or nothing is known about its guest.
            self.fence().await?;
        } else if is_guarded && started {
            match self.look(Ask::Probe).await {
                Ok(PostgresSeen::Down { clean }) => {
                    self.fence().await?;
                    self.saved().clean = clean;
                    self.save_if_possible();
                }
                Ok(PostgresSeen::Unresponsive { why }) => {
                    return Ok(PostgresSeen::Unresponsive { why: pgstead_types::text::shortened(&why) });
                }
                // A killed monitor takes a while to free its memory. Only then does its guard know when and why it has ended.
                Err(_) if monitor.is_some_and(|it| !it.is_alive()) => {
                    self.fence().await?;
                    self.outer.guard_status().await?;
                }
                seen => return seen,
            }
        } else if is_guarded && let Ok(PostgresSeen::Down { clean }) = self.look(Ask::Probe).await {
            self.saved().clean = clean;
            if self.link().is_some_and(|link| link.is_unused()) {
                self.end_idle_guest().await?;
            }
        }
        Ok(PostgresSeen::Down { clean: self.saved().clean })
    }

    /// Without the file, a restarted daemon only has to boot the guest again to learn the same.
    fn save_if_possible(&self) {
        if let Err(error) = self.save(|_| ()) {
            tracing::warn!(error = %error.with_causes(), "cannot save the state of a microVM");
        }
    }

    /// Only a guest changes its disk, so its last answer holds while none runs. A dead leader is then reported without waiting for a boot.
    pub async fn data_seen(&self, expected: Option<&str>) -> DataSeen {
        let config = self.config();
        let known_without_guest = match fs::metadata(data_disk::path_of(&config)) {
            _ if fs::exists(config.identity_file()) => {
                Some(DataSeen::Foreign { why: "it is a copy that its microVM has not taken in".to_string() })
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Some(DataSeen::Absent),
            _ => None,
        };
        if let Some(data) = known_without_guest {
            self.saved().inspected = None;
            return data;
        }
        let expected = expected.map(str::to_string);
        let last = {
            let mut saved = self.saved();
            if std::mem::replace(&mut saved.expected, expected.clone()) != expected {
                saved.inspected = None;
            }
            saved.inspected.clone()
        };
        let inspect = async {
            if last.is_none() && !self.may_run_postgres() {
                self.ensure_booted().await?;
            }
            self.inspect(expected).await
        };
        match (inspect.await, last) {
            (Ok(data), _) | (Err(_), Some(Inspected { data, .. })) => data,
            (Err(error), None) => DataSeen::Foreign { why: error.with_causes() },
        }
    }

    async fn inspect(&self, expected: Option<String>) -> Result<DataSeen, InstanceError> {
        let found: Inspected = self.look(Ask::Inspect { expected }).await?;
        let data = match found.data {
            DataSeen::Foreign { why } => DataSeen::Foreign { why: pgstead_types::text::shortened(&why) },
            data => data,
        };
        self.saved().inspected = Some(Inspected { data: data.clone(), ..found });
        Ok(data)
    }

    /// As of the last [`Self::data_seen`].
    pub fn abandoned_incarnations(&self) -> Result<std::collections::BTreeSet<u32>, InstanceError> {
        match self.saved().inspected.clone() {
            Some(inspected) => inspected.abandoned.map_err(failed),
            None if !fs::exists(data_disk::path_of(&self.config())) => Ok(Default::default()),
            None => Err(failed("has not listed its data")),
        }
    }

    pub async fn start_standby(&self, start: StartAs) -> Result<Started, InstanceError> {
        let config = self.config();
        let wanted = (Some(&config.listen_host), config.vm.as_ref().map(|vm| (vm.cpus, vm.memory)));
        let is_outdated =
            self.saved().booted.as_ref().is_some_and(|it| (Some(&it.listen_host), Some(it.size)) != wanted);
        if is_outdated && !self.may_run_postgres() {
            self.end_idle_guest().await?;
        }
        self.ensure_booted().await?;
        self.save(|saved| (saved.started, saved.clean) = (true, None))?;
        self.ask(Lane::Steers, Ask::Start(start)).await?
    }

    pub async fn stop(&self, mode: StopMode, deadline: Duration) -> Result<(), InstanceError> {
        if self.may_run_postgres() {
            let stop = self.ask::<Result<(), InstanceError>>(Lane::Steers, Ask::Stop { mode, deadline });
            let stopped = tokio::time::timeout(deadline + self.answer_time(), stop).await;
            stopped.map_err(|_| InstanceError::DidNotStop { waited: deadline })???;
        }
        self.must_be_down().await
    }

    async fn must_be_down(&self) -> Result<(), InstanceError> {
        match self.observe_postgres().await? {
            PostgresSeen::Down { .. } => Ok(()),
            _ => Err(InstanceError::StillRunning),
        }
    }

    /// Ends an idle guest and its guard. Fails if Postgres runs.
    pub async fn release(&self) -> Result<(), InstanceError> {
        self.must_be_down().await?;
        self.end_idle_guest().await?;
        self.outer.release_guard().await
    }

    /// The guest's last word on its data spares the next boot.
    async fn end_idle_guest(&self) -> Result<(), InstanceError> {
        if self.link().is_some() {
            let expected = self.saved().expected.clone();
            let _boots_again = self.inspect(expected).await;
            self.save_if_possible();
        }
        self.fence().await
    }

    /// Returns the free space in the guest or on its volume, whichever is less. A guest that does not answer is the probe's to report.
    pub async fn check_storage(&self) -> Result<Bytes, InstanceError> {
        let on_host = self.outer.check_storage().await?;
        if !self.answers() {
            return Ok(on_host);
        }

        match self.ask::<Result<Bytes, InstanceError>>(Lane::Lasts, Ask::CheckStorage).await {
            Ok(checked) => checked.map(|free| free.min(on_host)),
            Err(_) => Ok(on_host),
        }
    }
}
