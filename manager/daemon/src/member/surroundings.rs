//! Tracks the runtime and image that a member runs with, and changes them while its Postgres is down.
//!
//! The member's notes say what it runs with; the record only says what it should. So a restarted daemon treats a running Postgres as the
//! user and in the container that it really has.

use super::context::NodeContext;
use crate::member_state::durable_notes::{FilesOwner, Noted, NotedEnvironment, NotedImage, Notes};
use crate::tasks;
use pgstead_replication::container::give_tree;
use pgstead_replication::instance::NewVersion;
use pgstead_replication::{AnyInstance, InstanceConfig, RunAs};
use pgstead_types::record::ClusterRecord;
use pgstead_types::spec::{Environment, Runtime};
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum SurroundingsError {
    #[error("this node has no Postgres {major}, which the cluster runs; install it or set postgres_bin")]
    NoPostgres { major: u16 },
    #[error("the record has no image {0}")]
    UnknownImage(String),
    #[error("image {0} has not reached this node yet; `pgstead image list` shows its progress")]
    ImageAbsent(String),
    #[error("{0}")]
    NoUser(String),
    #[error("cannot give the member's files to its OS user")]
    Owner(#[source] io::Error),
}

pub fn noted_of(context: &NodeContext, environment: &Environment) -> Result<NotedEnvironment, SurroundingsError> {
    Ok(NotedEnvironment { runtime: environment.runtime, image: image_named(context, environment.image.as_ref())? })
}

fn image_named(context: &NodeContext, name: Option<&String>) -> Result<Option<NotedImage>, SurroundingsError> {
    let record = context.consensus.record();
    let find = |name: &String| record.images.get(name).map(NotedImage::from);
    name.map(|name| find(name).ok_or_else(|| SurroundingsError::UnknownImage(name.clone()))).transpose()
}

/// The environment of the member's next start, for data of the version `major`.
pub fn calc_wanted(cluster: &ClusterRecord, noted: &Noted, major: u16) -> Environment {
    let mut wanted = match (noted.environment_refusal(cluster), cluster.previous_environment()) {
        (Some(_), Some(previous)) => previous.clone(),
        _ => cluster.spec.environment(),
    };
    // In an upgrade, the head is converted before the record says so, and a standby afterwards.
    if let Some(conversion) = cluster.conversion.as_ref().filter(|_| major != cluster.postgres_major) {
        let images = conversion.images.clone();
        wanted.image = images.map(|(from, to)| if major == conversion.from_major { from } else { to });
    }
    wanted
}

/// The environment that the member has now.
pub fn calc_current(
    context: &NodeContext,
    cluster: &ClusterRecord,
    noted: &Noted,
    major: u16,
) -> Result<NotedEnvironment, SurroundingsError> {
    match &noted.environment {
        Some(held) if held.image.as_ref().is_none_or(|image| image.major == major) => Ok(held.clone()),
        // The member has run since before the cluster was isolated.
        None if noted.complete.is_some() => Ok(NotedEnvironment::default()),
        _ => noted_of(context, &calc_wanted(cluster, noted, major)),
    }
}

/// The programs of a major version from the named image, which must be on this node, or else from the host.
pub fn version_of(context: &NodeContext, image: Option<&String>, major: u16) -> Result<NewVersion, SurroundingsError> {
    let image = image_named(context, image)?;
    check_present(context, image.as_ref())?;
    context.runtimes.version(image.as_ref(), major).ok_or(SurroundingsError::NoPostgres { major })
}

pub fn check_present(context: &NodeContext, image: Option<&NotedImage>) -> Result<(), SurroundingsError> {
    match image.filter(|image| !context.runtimes.has_image(&image.digest)) {
        Some(image) => Err(SurroundingsError::ImageAbsent(image.name.clone())),
        None => Ok(()),
    }
}

/// Gives `config` the programs, OS user and container of `environment`.
pub fn surround(
    context: &NodeContext,
    cluster: &ClusterRecord,
    environment: &NotedEnvironment,
    config: InstanceConfig,
) -> Result<InstanceConfig, SurroundingsError> {
    let (major, runtimes) = (config.major, &context.runtimes);
    let version = runtimes.version(environment.image.as_ref(), major).ok_or(SurroundingsError::NoPostgres { major })?;
    let pinned = cluster.pinned_version().filter(|_| major == cluster.postgres_major && version.image.is_none());
    let pinned = pinned.and_then(|version| crate::host::kept_postgres::programs_of(&context.layout, version));
    let (run_as, container) = match environment.runtime {
        Runtime::Process => (context.run_as, None),
        Runtime::Container | Runtime::Vm => {
            let number = cluster.user.ok_or_else(|| "the record gives the cluster no user".to_string());
            let user = number.and_then(|number| runtimes.users().user(number)).map_err(SurroundingsError::NoUser)?;
            (Some(user), Some(runtimes.container(version.image)))
        }
    };
    let vm = (environment.runtime == Runtime::Vm).then(|| runtimes.vm(&cluster.spec));
    Ok(InstanceConfig { bin_dir: pinned.unwrap_or(version.bin_dir), run_as, container, vm, ..config })
}

/// Makes the member's files belong to the instance's OS user. A new volume belongs to `run_as`, and a fork's files to its source's user.
pub async fn ensure_owner(
    context: &NodeContext,
    instance: &AnyInstance,
    cluster: &ClusterRecord,
    notes: &mut Notes,
) -> Result<(), SurroundingsError> {
    let config = instance.config();
    let differs = |owner: &RunAs| match notes.get().owner {
        Some(noted) => noted != FilesOwner::Uid(owner.uid),
        None => config.container.is_some() || (cluster.has_source() && notes.get().complete.is_none()),
    };
    let Some(owner) = config.run_as.filter(differs) else { return Ok(()) };
    notes.change(|noted| noted.owner = Some(FilesOwner::Mixed)).map_err(SurroundingsError::Owner)?;
    let runtimes = context.runtimes.clone();
    let give = move || {
        let is_postgres_user = |uid| runtimes.is_postgres_user(uid);
        config.own_directories().into_iter().try_for_each(|directory| give_tree(directory, owner, &is_postgres_user))
    };
    let given = tasks::spawn_blocking(give).await.map_err(io::Error::other).flatten();
    given
        .and_then(|()| notes.change(|noted| noted.owner = Some(FilesOwner::Uid(owner.uid))))
        .map_err(SurroundingsError::Owner)
}
