//! The methods of [`AnyInstance`] that inspect a member's data, or move it between the host and a guest.
//!
//! A restore, or a fork of a member that is in no microVM, puts its files into the data directory on the host. The guest takes them in
//! before it works on them.

use super::any_instance::AnyInstance;
use super::host::link::{Call, Lane, Link};
use super::host::machine::Machine;
use super::wire::{Ask, FileAsk, failed};
use crate::atomic_files;
use crate::instance::*;
use pgstead_nofollow::{Files, OnHost};
use pgstead_types::report::{DataIdentity, DataSeen};
use pgstead_types::{Bytes, Lsn, MemberId, Position};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::net::TcpStream;

type Done<T = ()> = Result<T, InstanceError>;

/// A running base backup. Dropping it aborts the backup.
pub struct AnyBackupSession<'a> {
    pub start: Lsn,
    session: Session<'a>,
}

enum Session<'a> {
    OnHost(BackupSession<'a>),
    /// The backup belongs to this connection, and so to one boot.
    InVm(Arc<Link>, Option<TcpStream>),
}

impl AnyBackupSession<'_> {
    pub async fn end(self) -> Done<BackupEnd> {
        match self.session {
            Session::OnHost(session) => session.end().await,
            Session::InVm(link, mut stream) => {
                link.call_on(&mut stream, Call::new(Lane::Lasts, Ask::EndBackup)).await?.read()?
            }
        }
    }
}

impl AnyInstance {
    /// The way to the files below the data directory. It works for as long as the present guest runs.
    pub fn files(&self) -> Arc<dyn Files> {
        match self {
            Self::OnHost(_) => Arc::new(OnHost),
            Self::InVm(machine) => Arc::new(machine.files()),
        }
    }

    pub async fn data_seen(&self, expected: Option<&str>) -> DataSeen {
        match self {
            Self::OnHost(instance) => instance.data_seen(expected).await,
            Self::InVm(machine) => Box::pin(machine.data_seen(expected)).await,
        }
    }

    /// For a microVM, this is as of the last [`Self::data_seen`].
    pub fn abandoned_incarnations(&self) -> Done<BTreeSet<u32>> {
        match self {
            Self::OnHost(instance) => instance.abandoned_incarnations(),
            Self::InVm(machine) => machine.abandoned_incarnations(),
        }
    }

    /// A guest has one disk, so nothing of its data survives a boot elsewhere.
    pub async fn check_self_contained(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.check_self_contained().await,
            Self::InVm(machine) if machine.link().is_none() && machine.has_whole_data() => Ok(()),
            Self::InVm(machine) => machine.ask(Lane::Lasts, Ask::CheckSelfContained).await?,
        }
    }

    /// `None` in a microVM, which has no separate volume for its WAL.
    pub async fn wal_needed(&self) -> Done<Option<WalNeeded>> {
        match self {
            Self::OnHost(instance) => instance.wal_needed().await,
            Self::InVm(_) => Ok(None),
        }
    }

    pub async fn discard_partial(&self) -> Done<bool> {
        match self {
            Self::OnHost(instance) => instance.discard_partial().await,
            Self::InVm(machine) => {
                clear_on_host(machine).await?;
                machine.ask(Lane::Works, Ask::DiscardPartial).await?
            }
        }
    }

    /// A microVM keeps nothing: its copy begins again.
    pub async fn keep_unfinished_copy(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.keep_unfinished_copy().await,
            Self::InVm(_) => Ok(()),
        }
    }

    pub fn has_unfinished_copy(&self) -> bool {
        matches!(self, Self::OnHost(instance) if instance.has_unfinished_copy())
    }

    pub async fn resume_copy(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.resume_copy().await,
            Self::InVm(_) => self.begin_restore().await,
        }
    }

    /// The caller fills the data directory on the host.
    pub async fn begin_restore(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.begin_restore().await,
            Self::InVm(machine) => {
                clear_on_host(machine).await?;
                machine.ask::<Done>(Lane::Works, Ask::BeginRestore).await??;
                let config = machine.config();
                let made = atomic_files::ensure_directory(&config.data_dir, config.owner());
                made.map_err(InstanceError::file("make", &config.data_dir))
            }
        }
    }

    pub async fn replay_restored(&self, stop: Position) -> Done<Replayed> {
        match self {
            Self::OnHost(instance) => instance.replay_restored(stop).await,
            Self::InVm(machine) => take_in_for(machine, Ask::ReplayRestored(stop)).await,
        }
    }

    pub async fn complete_restore(&self) -> Done {
        match self {
            Self::OnHost(instance) => instance.complete_restore().await,
            Self::InVm(machine) => take_in_for(machine, Ask::CompleteRestore).await,
        }
    }

    pub async fn adopt_data(&self, of: MemberId, identifier: Option<u64>) -> Done<DataIdentity> {
        match self {
            Self::OnHost(instance) => instance.adopt_data(of, identifier).await,
            Self::InVm(machine) => take_in_for(machine, Ask::AdoptData { of, identifier }).await,
        }
    }

    pub async fn adopt_seed(&self, of: MemberId) -> Done<Seeded> {
        match self {
            Self::OnHost(instance) => instance.adopt_seed(of).await,
            Self::InVm(machine) => take_in_for(machine, Ask::AdoptSeed { of }).await,
        }
    }

    pub async fn begin_backup(&self, after: Lsn) -> Done<AnyBackupSession<'_>> {
        let machine = match self {
            Self::InVm(machine) => machine,
            Self::OnHost(instance) => {
                let session = instance.begin_backup(after).await?;
                return Ok(AnyBackupSession { start: session.start, session: Session::OnHost(session) });
            }
        };
        let (link, mut stream) = (Box::pin(machine.prepare(Lane::Lasts)).await?, None);
        let start = link
            .call_on(&mut stream, Call::new(Lane::Lasts, Ask::BeginBackup { after }))
            .await?
            .read::<Done<Lsn>>()??;
        Ok(AnyBackupSession { start, session: Session::InVm(link, stream) })
    }

    /// A guest makes the copy on its own disk first, and needs room for it there.
    pub async fn copy_running(&self, into: &Path, pool_free: Bytes, progress: CloneProgress<'_>) -> Done {
        static COPIES: AtomicU64 = AtomicU64::new(0);
        let machine = match self {
            Self::OnHost(instance) => return instance.copy_running(into, pool_free, progress).await,
            Self::InVm(machine) => machine,
        };
        let (name, target) =
            (format!("{}/{}", std::process::id(), COPIES.fetch_add(1, Ordering::Relaxed)), into.to_path_buf());
        let (in_guest, half) = (super::wire::copies_of(&machine.config()).join(name), Bytes(pool_free.0 / 2));
        let ask = Ask::CopyRunning { into: in_guest.clone(), pool_free: half };
        machine.call(Call { progress: Some(progress), ..Call::new(Lane::Lasts, ask) }).await?.read::<Done>()??;
        let from = in_guest.clone();
        let copied =
            machine.with_files("copy", move |files, config| files.copy_out(&from, &target, config.owner(), half)).await;
        let _until_next_boot =
            machine.call(Call::new(Lane::Lasts, Ask::File(FileAsk::RemoveDirectory(in_guest)))).await;
        copied
    }

    pub async fn read_segment(&self, name: &str) -> Done<Vec<u8>> {
        let machine = match self {
            Self::OnHost(instance) => return instance.read_segment(name).await,
            Self::InVm(machine) => machine,
        };
        let mut answer = machine.call(Call::new(Lane::Boots, Ask::ReadSegment { name: name.to_string() })).await?;
        answer.read::<Done>()?.map(|()| answer.blob)
    }

    pub async fn install_segment(&self, segment: &Segment, bytes: Vec<u8>, own: Lsn) -> Done {
        let machine = match self {
            Self::OnHost(instance) => return instance.install_segment(segment, bytes, own).await,
            Self::InVm(machine) => machine,
        };
        let call = Call::new(Lane::Works, Ask::InstallSegment { segment: segment.clone(), own });
        machine.call(Call { blob: &bytes, ..call }).await?.read()?
    }
}

async fn take_in_for<T: serde::de::DeserializeOwned>(machine: &Machine, ask: Ask) -> Done<T> {
    Box::pin(machine.take_in()).await?;
    machine.ask(Lane::Works, ask).await?
}

/// Removes the files of an unfinished restore that have not reached the guest.
async fn clear_on_host(machine: &Machine) -> Done {
    let config = machine.config();
    let wrap = InstanceError::file("discard", &config.data_dir);
    let clear = move || {
        atomic_files::remove_directory(&config.data_dir).and_then(|()| atomic_files::sync_parent(&config.data_dir))
    };
    tokio::task::spawn_blocking(clear).await.map_err(failed)?.map_err(wrap)
}
