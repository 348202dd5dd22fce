//! [`AnyInstance`], the seam behind which the runtimes stand, with the methods that concern its processes and its sessions.
//! Each method does what the one of the same name in [`Instance`] does.

use super::host::link::Lane;
use super::host::machine::Machine;
use super::wire::{Ask, failed};
use crate::guard::{GuardClient, GuardEvent, StopMode};
use crate::instance::*;
use pgstead_types::report::{PostgresSeen, StopSeen};
use pgstead_types::spec::objects::ObjectsSeen;
use pgstead_types::{Bytes, Tick};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::broadcast;

/// One member's Postgres in any runtime. A member never changes from one variant to the other.
pub enum AnyInstance {
    /// A plain process, or a container.
    OnHost(Box<Instance>),
    InVm(Box<Machine>),
}

type Done<T = ()> = Result<T, InstanceError>;

impl AnyInstance {
    pub async fn open(config: InstanceConfig) -> Done<Self> {
        Ok(match config.vm {
            None => Self::OnHost(Box::new(Instance::open(config).await?)),
            Some(_) => Self::InVm(Box::new(Box::pin(Machine::open(config)).await?)),
        })
    }

    /// For the work that no microVM does. The record refuses to order it for one.
    pub fn on_host(&self) -> Done<&Instance> {
        match self {
            Self::OnHost(instance) => Ok(instance),
            Self::InVm(_) => {
                Err(failed("cannot change its major version or follow a source; use the runtime container"))
            }
        }
    }

    /// The instance whose guard runs on the host, and counts the lease.
    fn guarded(&self) -> &Instance {
        match self {
            Self::OnHost(instance) => instance,
            Self::InVm(machine) => &machine.outer,
        }
    }

    pub fn config(&self) -> Arc<InstanceConfig> {
        match self {
            Self::OnHost(instance) => instance.config(),
            Self::InVm(machine) => machine.config(),
        }
    }

    pub fn set_config(&self, config: InstanceConfig) {
        match self {
            Self::OnHost(instance) => instance.set_config(config),
            Self::InVm(machine) => machine.set_config(config),
        }
    }

    pub fn guard_events(&self) -> broadcast::Receiver<GuardEvent> {
        self.guarded().guard_events()
    }

    pub async fn guard_if_any(&self) -> Option<GuardClient> {
        self.guarded().guard_if_any().await
    }

    pub async fn set_lease(&self, end: Tick, strict: bool) -> Done<LeaseEnforcement> {
        match self {
            Self::InVm(machine) if !machine.may_run_postgres() => {
                Ok(LeaseEnforcement::NotEnforced { why: "no postmaster runs".to_string() })
            }
            _ => self.guarded().set_lease(end, strict).await,
        }
    }

    pub async fn forget_lease(&self) -> Done {
        self.guarded().forget_lease().await
    }

    pub fn lease_end(&self) -> Option<Tick> {
        self.guarded().lease_end()
    }

    pub fn last_stop(&self, seen: &PostgresSeen) -> Option<StopSeen> {
        self.guarded().last_stop(seen)
    }

    pub fn refused_links(&self) -> Vec<PathBuf> {
        self.guarded().refused_links()
    }

    pub fn server_program(&self) -> PathBuf {
        self.config().programs().file_of(crate::Program::Postgres)
    }

    /// True if a postmaster runs.
    pub async fn runs(&self) -> Done<bool> {
        match self {
            Self::OnHost(instance) => instance.runs().await,
            Self::InVm(machine) => machine.runs().await,
        }
    }

    pub async fn probe(&self) -> PostgresSeen {
        match self {
            Self::OnHost(instance) => instance.probe().await,
            Self::InVm(machine) => Box::pin(machine.probe()).await,
        }
    }

    pub async fn generation(&self) -> u64 {
        match self {
            Self::OnHost(instance) => instance.generation(),
            Self::InVm(machine) => machine.generation().await,
        }
    }

    pub async fn start_standby(&self, start: StartAs) -> Done<Started> {
        match self {
            Self::OnHost(instance) => instance.start_standby(start).await,
            Self::InVm(machine) => Box::pin(machine.start_standby(start)).await,
        }
    }

    pub async fn stop(&self, mode: StopMode, deadline: Duration) -> Done {
        match self {
            Self::OnHost(instance) => instance.stop(mode, deadline).await,
            Self::InVm(machine) => Box::pin(machine.stop(mode, deadline)).await,
        }
    }

    pub async fn fence(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.fence().await,
            Self::InVm(machine) => Box::pin(machine.fence()).await,
        }
    }

    pub async fn release_guard(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.release_guard().await,
            Self::InVm(machine) => Box::pin(machine.release()).await,
        }
    }

    pub async fn leave_surroundings(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.leave_surroundings().await,
            Self::InVm(machine) => Box::pin(machine.release()).await,
        }
    }

    /// `None` in a microVM, whose processes the host cannot watch.
    pub async fn receiver_pid(&self) -> Option<i32> {
        self.on_host().ok()?.receiver_pid().await
    }

    pub fn listen_address(&self) -> Option<String> {
        match self {
            Self::OnHost(instance) => instance.listen_address(),
            Self::InVm(machine) => machine.saved().booted.as_ref().map(|booted| booted.listen_host.clone()),
        }
    }

    /// A guest that does not run finds the overrides at its next start.
    pub async fn remove_overrides(&self, server: Server) -> Done {
        match self {
            Self::OnHost(instance) => instance.remove_overrides(server).await,
            Self::InVm(machine) if !machine.answers() => Ok(()),
            Self::InVm(machine) => machine.ask(Lane::Asks, Ask::RemoveOverrides(server)).await?,
        }
    }

    /// The disks of a microVM are files on its volume.
    pub async fn time_flush(&self) -> Done<Duration> {
        self.guarded().time_flush().await
    }

    pub async fn check_storage(&self) -> Done<Bytes> {
        match self {
            Self::OnHost(instance) => instance.check_storage().await,
            Self::InVm(machine) => Box::pin(machine.check_storage()).await,
        }
    }

    pub async fn ensure_objects(
        &self,
        wanted: &ObjectsWanted,
        seen: &mut PasswordsSeen,
        created: &mut Vec<String>,
        revision: u64,
    ) -> Done<ObjectsSeen> {
        let machine = match self {
            Self::OnHost(instance) => return instance.ensure_objects(wanted, seen, created, revision).await,
            Self::InVm(machine) => machine,
        };
        let ask = Ask::EnsureObjects { wanted: wanted.clone(), seen: std::mem::take(seen), revision };
        let ensured;
        (ensured, *seen, *created) = machine.ask(Lane::Lasts, ask).await?;
        ensured
    }

    pub async fn end_refused_sessions(&self, earlier: &mut EarlierLogins) -> Done<bool> {
        match self {
            Self::OnHost(instance) => instance.end_refused_sessions(earlier).await,
            Self::InVm(machine) => end_sessions(machine, None, earlier).await,
        }
    }

    pub async fn end_untrusted_sessions(&self, trusted: &TrustedIssuers, earlier: &mut EarlierLogins) -> Done<bool> {
        match self {
            Self::OnHost(instance) => instance.end_untrusted_sessions(trusted, earlier).await,
            Self::InVm(machine) => end_sessions(machine, Some(trusted.clone()), earlier).await,
        }
    }

    /// A guest counts its own logins from its boot. Only the changes of the result have a meaning.
    pub async fn client_logins(&self, own: &OwnLogins) -> Done<i64> {
        match self {
            Self::OnHost(instance) => instance.client_logins(own).await,
            Self::InVm(machine) => machine.ask(Lane::Asks, Ask::ClientLogins).await?,
        }
    }
}

async fn end_sessions(machine: &Machine, trusted: Option<TrustedIssuers>, earlier: &mut EarlierLogins) -> Done<bool> {
    let (ended, now) = machine.ask(Lane::Asks, Ask::EndSessions { trusted, earlier: earlier.clone() }).await?;
    *earlier = now;
    ended
}
