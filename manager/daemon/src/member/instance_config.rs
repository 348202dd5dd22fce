//! Derives the configuration of a member's Postgres from the record: directories, port, settings, certificates and upstream.

use super::context::NodeContext;
use super::killpoint::{self, When};
use super::surroundings::{self, SurroundingsError};
use crate::member_state::durable_notes::Notes;
use crate::pki;
use crate::pki::cluster::ReplicaSigner;
use pgstead_replication::instance::{ServerTls, SourceLogin, UpstreamSource};
use pgstead_replication::link::Carrier;
use pgstead_replication::{AnyInstance, GuardLaunch, InstanceConfig, InstanceError};
use pgstead_types::Step;
use pgstead_types::record::{ClusterRecord, MemberRecord, Source};
use pgstead_types::report::Upstream;
use pgstead_types::spec::Runtime;
use pgstead_types::timing::TimingConfig;
use pgstead_volumes::Volume;

#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Surroundings(#[from] SurroundingsError),
    #[error("the node cannot save the member's state; is the disk of data_dir full?")]
    Notes(#[source] std::io::Error),
    #[error("the record contains no {0}")]
    Unknown(String),
    #[error(transparent)]
    Instance(#[from] InstanceError),
    #[error(transparent)]
    Pki(#[from] pki::PkiError),
    #[error(transparent)]
    Volume(#[from] pgstead_volumes::VolumeError),
}

pub fn instance_config(
    context: &NodeContext,
    cluster: &ClusterRecord,
    member: &MemberRecord,
    volume: Option<&Volume>,
    notes: &mut Notes,
    tls: ServerTls,
) -> Result<InstanceConfig, SetupError> {
    let major = converting_major(cluster, volume).unwrap_or(cluster.postgres_major);
    let environment = surroundings::calc_current(context, cluster, notes.get(), major)?;
    if cluster.user.is_some() && notes.get().environment.as_ref() != Some(&environment) {
        notes.change(|noted| noted.environment = Some(environment.clone())).map_err(SetupError::Notes)?;
    }
    // The full member id would make the socket paths too long. The random end of a UUIDv7 is unique enough on one node, and the guard's own
    // checks catch a collision.
    let run_dir = context.layout.run().join(member.id.short());
    // While the member has no volume, its configuration still needs a data directory. Use a placeholder path that never holds data.
    let data_dir = volume.map_or_else(|| run_dir.join("no-volume"), |volume| volume.path.join("pgdata"));
    // While a name passes from one cluster to another, neither may claim it. A container could not follow the links.
    let has_name = cluster.aside.is_none() && cluster.takes_place.is_none();
    let is_linked = has_name && cluster.spec.archive_command().is_some() && environment.runtime == Runtime::Process;
    let carrier = cluster.running_recovery().map(|recovery| Carrier::sql_name(recovery.asked.operation));
    let config = InstanceConfig {
        bin_dir: Default::default(),
        container: None,
        vm: None,
        major,
        data_dir,
        wal_dir: volume.and_then(|volume| volume.wal.as_ref()).map(|wal| wal.path.clone()),
        run_dir,
        stable_dir: is_linked.then(|| context.layout.cluster_links().join(&cluster.spec.name)),
        run_as: context.run_as,
        listen_host: context.config.listen_host(),
        port: cluster.ports.postgres,
        incarnation: member.current(),
        tls,
        settings: cluster.settings_of(member.id),
        forked: cluster.has_source(),
        follows: cluster.following.is_some(),
        logical_replication: cluster.spec.logical_replication,
        clients: cluster.spec.clients.clone(),
        denied: context.consensus.record().trust.lock_outs.denied_addresses(),
        links: context.consensus.record().links_of(cluster.id).map(|link| link.sql_name()).chain(carrier).collect(),
        guard: GuardLaunch {
            program: context.binary.clone(),
            args: vec!["guard".to_string()],
            cgroup: context.groups.of(member.id).ok().map(|group| group.sessions().into_path()),
        },
    };
    Ok(surroundings::surround(context, cluster, &environment, config)?)
}

/// The major version of a member's data, if an upgrade has made its cluster. The head is converted before the record says so, and a standby
/// afterwards.
fn converting_major(cluster: &ClusterRecord, volume: Option<&Volume>) -> Option<u16> {
    let conversion = cluster.conversion.as_ref()?;
    let version = pgstead_nofollow::read_to_string(volume?.path.join("pgdata/PG_VERSION")).ok()?;
    version.trim().parse().ok().filter(|major| [conversion.from_major, conversion.to_major].contains(major))
}

/// Updates the instance's configuration if `wanted` differs from it.
pub fn refresh(instance: &AnyInstance, wanted: InstanceConfig) {
    let held = instance.config();
    let same_place = held.data_dir == wanted.data_dir && held.wal_dir == wanted.wal_dir;
    let same = held.incarnation == wanted.incarnation
        && held.major == wanted.major
        && held.bin_dir == wanted.bin_dir
        && (held.run_as, &held.container, &held.vm) == (wanted.run_as, &wanted.container, &wanted.vm)
        && (held.forked, held.follows) == (wanted.forked, wanted.follows)
        && held.stable_dir == wanted.stable_dir
        && held.links == wanted.links
        && same_place;
    let asked = held.settings == wanted.settings && held.logical_replication == wanted.logical_replication;
    if !same || held.tls != wanted.tls || held.clients != wanted.clients || held.denied != wanted.denied || !asked {
        instance.set_config(wanted);
    }
}

/// Reloads a running Postgres if it has not loaded the current settings and certificates. Returns whether it reloaded.
pub async fn ensure_loaded(context: &NodeContext, instance: &AnyInstance) -> Result<bool, SetupError> {
    if instance.has_loaded_config().await || !instance.runs().await? {
        return Ok(false);
    }
    killpoint::pass(When::Before, Step::Reload, &context.layout.members());
    instance.reload().await?;
    killpoint::pass(When::After, Step::Reload, &context.layout.members());
    Ok(true)
}

/// The address of an upstream, with a replication certificate that is valid only for this incarnation and the upstream's epoch.
pub fn upstream(
    context: &NodeContext,
    cluster: &ClusterRecord,
    member: &MemberRecord,
    of: Upstream,
) -> Result<UpstreamSource, SetupError> {
    let (record, source) = (context.consensus.record(), of.source());
    let unknown = |what: &str| SetupError::Unknown(format!("{what} {source}"));
    let sends = cluster.members.get(&source).ok_or_else(|| unknown("member"))?;
    let node = record.nodes.get(&sends.node).ok_or_else(|| unknown("node of member"))?;
    let pair = ReplicaSigner::of(&cluster.secrets, &context.signer).make(member.current(), of.epoch)?;
    // Estimate the round trip from the nodes' regions, for callers that have no measurement.
    let is_near = record.nodes.get(&member.node).is_none_or(|here| here.region == node.region);
    let round_trip = if is_near { Default::default() } else { TimingConfig::default().round_trip_max() };
    Ok(UpstreamSource {
        of,
        host: node.host.clone(),
        port: cluster.ports.postgres,
        round_trip,
        is_far: !is_near,
        copy_rate_max: None,
        cert_pem: pair.cert_pem,
        key_pem: pair.key_pem,
    })
}

/// The login of a head at its source. `None` if there is no server to stream from now.
pub fn source_login(
    context: &NodeContext,
    cluster: &ClusterRecord,
    head: &MemberRecord,
) -> Result<Option<SourceLogin>, SetupError> {
    let id = match cluster.source() {
        None | Some(Source::Repository(_)) => return Ok(None),
        Some(Source::Server(server)) => return Ok(Some(SourceLogin::outside(server, cluster.id))),
        Some(Source::Cluster(id)) => id,
    };
    let record = context.consensus.record();
    let Some(source) = record.clusters.get(id).filter(|source| source.has_stable_roles()) else { return Ok(None) };
    let Some(sender) = source.leader().or(source.head()) else { return Ok(None) };
    let sender = upstream(context, source, head, Upstream::of(sender.id, source.epoch))?;
    Ok(Some(SourceLogin::as_guest(sender, source.secrets.authorities().bundle(), head.current())))
}
