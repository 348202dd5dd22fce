//! Runs one request on the guest's [`Instance`].

use super::console::Console;
use super::{devices, files};
use crate::atomic_files;
use crate::instance::{CloneProgress, Instance, InstanceError, OwnLogins};
use crate::vm::methods::entry_of;
use crate::vm::wire::{Ask, Inspected, copies_of, to_value};
use pgstead_types::report::PostgresSeen;
use serde_json::Value;
use std::sync::Arc;

pub struct Guest {
    pub instance: Instance,
    pub console: Arc<Console>,
    pub own_logins: OwnLogins,
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, String> {
    tokio::task::spawn_blocking(work).await.map_err(|error| error.to_string())
}

impl Guest {
    pub async fn forward_log(&self) {
        let console = Arc::clone(&self.console);
        let _no_log_yet = blocking(move || console.catch_up()).await;
    }

    /// `blob` has the request's blob before, and the answer's afterwards.
    pub async fn answer(&self, ask: Ask, blob: &mut Vec<u8>, progress: CloneProgress<'_>) -> Result<Value, String> {
        let (instance, config, mut given) = (&self.instance, self.instance.config(), std::mem::take(blob));
        match ask {
            Ask::Method { name, arguments } => {
                let entry =
                    entry_of(&name).ok_or_else(|| format!("it is too old for {name}; restart the member once"))?;
                entry(instance, arguments, progress).await
            }
            Ask::Configure(config) => to_value(&instance.set_config(*config)),
            Ask::Inspect { expected } => {
                let abandoned = instance.abandoned_incarnations().map_err(|error| error.with_causes());
                to_value(&Inspected { data: instance.data_seen(expected.as_deref()).await, abandoned })
            }
            Ask::Probe => {
                let seen = instance.probe().await;
                // The host kills the guest after this answer. Until then, only what Postgres has synced itself is on the disk.
                if matches!(seen, PostgresSeen::Down { .. }) {
                    self.forward_log().await;
                    blocking(rustix::fs::sync).await?;
                }
                to_value(&seen)
            }
            Ask::Runs => to_value(&instance.runs().await.map_err(|error| error.with_causes())?),
            Ask::Generation => to_value(&instance.generation()),
            Ask::Start(start) => to_value(&instance.start_standby(start).await),
            Ask::Stop { mode, deadline } => to_value(&instance.stop(mode, deadline).await),
            Ask::RemoveOverrides(server) => to_value(&instance.remove_overrides(server).await),
            Ask::Grow { size } => to_value(
                &blocking(move || devices::grow_to(size)).await?.map_err(InstanceError::file("grow", &config.data_dir)),
            ),
            Ask::CheckStorage => to_value(&instance.check_storage().await),
            Ask::CheckSelfContained => to_value(&instance.check_self_contained().await),
            Ask::BeginRestore => to_value(&instance.begin_restore().await),
            Ask::DiscardPartial => to_value(&instance.discard_partial().await),
            Ask::ReplayRestored(stop) => to_value(&instance.replay_restored(stop).await),
            Ask::CompleteRestore => to_value(&instance.complete_restore().await),
            Ask::AdoptData { of, identifier } => to_value(&instance.adopt_data(of, identifier).await),
            Ask::AdoptSeed { of } => to_value(&instance.adopt_seed(of).await),
            Ask::CopyRunning { into, pool_free } => {
                // Each daemon has a directory of its own there, and an earlier one may have left a copy.
                let (own, all) = (into.parent().unwrap_or(&into).to_path_buf(), copies_of(&config));
                if !pgstead_nofollow::exists(&own) {
                    atomic_files::remove_directory(&all).map_err(|error| error.to_string())?;
                }
                let made = [&all, &own, &into].map(|it| atomic_files::ensure_directory(it, config.owner()));
                made.into_iter().collect::<Result<(), _>>().map_err(|error| error.to_string())?;
                let copied = instance.copy_running(&into, pool_free, progress).await;
                if copied.is_err() {
                    let _until_next_boot = blocking(move || atomic_files::remove_directory(&into)).await;
                }
                to_value(&copied)
            }
            Ask::ReadSegment { name } => to_value(&instance.read_segment(&name).await.map(|bytes| *blob = bytes)),
            Ask::InstallSegment { segment, own } => to_value(&instance.install_segment(&segment, given, own).await),
            Ask::EnsureObjects { wanted, mut seen, revision } => {
                let mut created = Vec::new();
                let ensured = instance.ensure_objects(&wanted, &mut seen, &mut created, revision).await;
                to_value(&(ensured, seen, created))
            }
            Ask::EndSessions { trusted, mut earlier } => {
                let ended = match trusted {
                    Some(trusted) => instance.end_untrusted_sessions(&trusted, &mut earlier).await,
                    None => instance.end_refused_sessions(&mut earlier).await,
                };
                to_value(&(ended, earlier))
            }
            Ask::ClientLogins => to_value(&instance.client_logins(&self.own_logins).await),
            Ask::File(ask) => {
                let answer;
                (answer, *blob) = blocking(move || (files::answer(&config, ask, &mut given), given)).await?;
                to_value(&answer)
            }
            Ask::Heartbeat { .. } | Ask::BeginBackup { .. } | Ask::EndBackup | Ask::Tunnel => {
                Err("the request does not fit its connection".to_string())
            }
        }
    }
}
