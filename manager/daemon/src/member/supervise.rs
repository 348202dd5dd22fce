//! Starts a task for each member that the record places on this node.

use super::background::Background;
use super::context::{NodeContext, VOLUME_OPEN_TIMEOUT};
use super::marks_file::MarksFile;
use super::observe::Observer;
use super::service_probe::ServiceProbe;
use super::steps::address_change;
use super::upkeep::certificates::Certificates;
use super::upkeep::volume_growth::{Grower, Growth};
use super::{MemberTask, instance_config};
use crate::io_limits::{Groups, Limiter, MemoryKeeper, MemoryStatus};
use crate::lease::{LeaseKeeper, Refusing};
use crate::member_state::durable_notes::Notes;
use crate::member_state::latest_reports::Reports;
use crate::tasks;
use anyhow::Context as _;
use pgstead_replication::AnyInstance;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::{MemberId, NodeId, Tick};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long to wait before trying again to start a member's task.
const RETRY: Duration = Duration::from_secs(2);

/// Starts the members' tasks until `stop`. Guards and Postgres keep running after that.
pub async fn supervise(context: Arc<NodeContext>, reports: Reports, mut stop: watch::Receiver<bool>) {
    let mut tasks: BTreeMap<MemberId, JoinHandle<()>> = BTreeMap::new();
    let mut record = context.consensus.watch_record();
    let node = context.consensus.node();
    loop {
        let now = record.get();
        tasks.retain(|_, task| !task.is_finished());
        let mut all_started = true;
        sweep(&context.groups, &now, node).await;
        for (cluster, member) in now.held_on(node) {
            if tasks.contains_key(&member.id) {
                continue;
            }
            let opened = task(&context, &reports, &now, cluster, member).await;
            match opened.and_then(|task| start(task, &stop)) {
                Ok(task) => drop(tasks.insert(member.id, task)),
                Err(error) => {
                    all_started = false;
                    tracing::error!(cluster = %cluster.spec.name, member = %member.name, "cannot manage the member: {error:#}");
                }
            }
        }
        let retry = if all_started { Duration::from_secs(3600) } else { RETRY };
        let revision = now.revision;
        tokio::select! {
            () = crate::stop_signal::stopped(&mut stop) => return,
            changed = record.wait_until(|next| next.revision != revision) => if changed.is_err() { return },
            () = tokio::time::sleep(retry) => {}
        }
    }
}

/// Starts the member's loop, and the tasks that must go on while that loop hangs or runs a long step.
fn start(task: MemberTask, stop: &watch::Receiver<bool>) -> anyhow::Result<JoinHandle<()>> {
    let (cluster, member, context) = (task.cluster, task.member, task.context.clone());
    let keeper = LeaseKeeper {
        cluster,
        member,
        consensus: context.consensus.clone(),
        instance: task.instance.clone(),
        reports: task.reports.clone(),
        peers: context.peers.clone(),
        leases: context.leases.clone(),
    };
    let grower = Grower {
        cluster,
        member,
        consensus: context.consensus.clone(),
        storage: context.storage.clone(),
        growth: task.growth.clone(),
    };
    let memory = MemoryKeeper {
        cluster,
        member,
        consensus: context.consensus.clone(),
        groups: context.groups.clone(),
        instance: task.instance.clone(),
        status: task.memory.clone(),
    };
    let probe =
        ServiceProbe { cluster, member, context, instance: task.instance.clone(), reports: task.reports.clone() };
    let task = tasks::spawn_on_own_thread("member", task.run(stop.clone())).context("cannot start a thread for it")?;
    tasks::spawn(keeper.run(stop.clone()));
    tasks::spawn(grower.run(stop.clone()));
    tasks::spawn(memory.run(stop.clone()));
    tasks::spawn(probe.run(stop.clone()));
    Ok(task)
}

/// Removes the cgroups of members that are no longer on this node.
async fn sweep(groups: &Groups, record: &Record, node: NodeId) {
    let (groups, known) = (groups.clone(), record.held_on(node).map(|(_, member)| member.id).collect());
    // Ignore errors in removing cgroups: they are the kernel's files, and an operator could not repair anything.
    let _ = tasks::spawn_blocking(move || groups.sweep(&known)).await;
}

async fn task(
    context: &Arc<NodeContext>,
    reports: &Reports,
    record: &Record,
    cluster: &ClusterRecord,
    member: &MemberRecord,
) -> anyhow::Result<MemberTask> {
    // Start the task even without the volume. A file system check after a crash may take long and continues in the background, or the pool
    // may be missing. The task retries and reports the problem, and only that report lets the controller replace a leader.
    let opened = tokio::time::timeout(VOLUME_OPEN_TIMEOUT, context.storage.open(member.volume)).await;
    let volume = opened.ok().and_then(Result::ok).flatten();
    let growth = Growth::default();
    growth.opened(volume.as_ref(), context.storage.limits_size(member.volume));
    let mut certificates = Certificates::found(context, member.id);
    let tls = certificates.calc_wanted(context, record, cluster)?;
    let mut notes =
        Notes::open(&context.layout.members(), member.id).context("cannot read the member's saved state")?;
    let config = instance_config::instance_config(context, cluster, member, volume.as_ref(), &mut notes, tls)?;
    let instance = Arc::new(AnyInstance::open(config).await.context("cannot open its Postgres")?);
    address_change::end_at_old_address(&instance, &context.config.listen_host())
        .await
        .context("cannot stop it at the old address")?;
    context.instances.put(member.id, instance.clone());
    Ok(MemberTask {
        cluster: cluster.id,
        member: member.id,
        context: context.clone(),
        instance,
        volume,
        opening: None,
        volume_error: None,
        growth,
        limiter: Limiter::new(member.id, context.groups.clone()),
        memory: MemoryStatus::default(),
        observer: Observer::new(member.id, context.session),
        reports: reports.clone(),
        backoff: super::steps::retry_backoff::RetryBackoff::default(),
        reload_after: None,
        refused_sessions: None,
        watch: Default::default(),
        receiver: Default::default(),
        marks: MarksFile::load(&context.layout.members(), member.id),
        cut_off: Default::default(),
        background: Background::new(&notes),
        removal: Default::default(),
        last_step: None,
        certificates,
        source: Default::default(),
        pace: Default::default(),
        upgrade: Default::default(),
        rest: Default::default(),
        refusal_requests: context.refusal_requests.of(member.id),
        refusing: Refusing::found(&notes, Tick::now()),
        notes,
    })
}
