//! The task that samples this node's members, and sends its leaders' samples and log lines to their standbys' nodes.

use super::handle::{History, subject_of};
use super::log_copy::{NewLines, SENT_LINES_MAX};
use super::log_lines::mask_passwords;
use super::parcels::Parcel;
use super::rates::{Disk, Reading, calc_figures, take_growth};
use super::ring::Sample;
use super::server_log;
use super::workload::{Moment, WorkloadWatch};
use crate::gateway::health::GatewayHealth;
use crate::member_state::instances::Instances;
use crate::member_state::latest_reports::Reports;
use crate::tasks;
use futures::StreamExt;
use pgstead_api::history::grid::FINE_SECONDS;
use pgstead_api::history::messages::{LogPart, SessionSample, Subject};
use pgstead_api::history::workload::HostLoad;
use pgstead_api::view::SampledSessionView;
use pgstead_gateway::processes::Slot;
use pgstead_replication::AnyInstance;
use pgstead_replication::instance::{MissingExtension, OldSession};
use pgstead_types::record::ClusterRecord;
use pgstead_types::report::PostgresSeen;
use pgstead_types::resources::Cpus;
use pgstead_types::routes::session_list::SessionCounters;
use pgstead_types::{ClusterId, Finding, MemberId, NodeId, Tick, WallTime};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// More samples at once would be a burst of load; fewer would let one slow member delay the others.
const AT_ONCE: usize = 4;
const SIZE_PERIOD: Duration = Duration::from_secs(300);
const PRUNE_PERIOD: Duration = Duration::from_secs(60);
const DISK_TIME_MAX: Duration = Duration::from_millis(500);

type GatewayCounters = Vec<(Slot, BTreeMap<ClusterId, SessionCounters>)>;
type Totals = BTreeMap<(Slot, ClusterId), u64>;

pub struct Sampler {
    pub history: History,
    pub instances: Instances,
    pub reports: Reports,
    pub gateway: GatewayHealth,
    pub usage: crate::usage::Usage,
}

/// The state that one member's next sample needs.
#[derive(Default)]
struct Tracker {
    reading: Option<Reading>,
    earlier_reading: Option<Reading>,
    workload: WorkloadWatch,
    size: Option<(Tick, Option<f64>)>,
    /// A look at a hung volume. No further one starts until it ends.
    disk: Option<JoinHandle<Disk>>,
    /// The end of the last log line that was sent.
    sent: Option<u64>,
}

/// The work for one member in one round.
struct Turn {
    history: History,
    at: WallTime,
    subject: Subject,
    /// `None` unless the last probe found Postgres running.
    instance: Option<Arc<AnyInstance>>,
    is_leader: bool,
    /// The nodes that keep a copy.
    copies: Vec<NodeId>,
    waiting_clients: u64,
    host: HostLoad,
    standbys_needed: u8,
    extension: MissingExtension,
    tracker: Tracker,
}

/// Tests may sample more often. The last sample of a step then stays.
fn period_ms() -> i64 {
    let asked = std::env::var("PGSTEAD_TEST_SAMPLE_MS").ok().and_then(|text| text.parse().ok());
    asked.filter(|ms| *ms > 0).unwrap_or(i64::from(FINE_SECONDS) * 1000)
}

/// A change of the wall clock cannot make this longer than `most_ms`.
async fn sleep_until(time: i64, most_ms: i64) {
    tokio::time::sleep(Duration::from_millis((time - WallTime::now().0).clamp(0, most_ms) as u64)).await;
}

impl Sampler {
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            () = self.sample_for_ever() => {}
            () = crate::stop_signal::stopped(&mut stop) => {}
        }
    }

    async fn sample_for_ever(&self) {
        let (period, mut trackers, mut waits) = (period_ms(), BTreeMap::new(), None);
        let (mut pruned, mut relayed) = (Tick::now(), None);
        loop {
            let at = (WallTime::now().0.div_euclid(period) + 1) * period;
            // The gateways' counts leave a little earlier, so that they reach the other nodes before their samples.
            sleep_until(at - period / 10, period).await;
            let counters = self.gateway.count_sessions().await;
            self.note_traffic(&counters, &mut relayed);
            self.send_waits(counters, &mut waits);
            sleep_until(at, period).await;
            let turns = self.plan_turns(WallTime(at), trackers);
            trackers = futures::stream::iter(turns).map(Turn::run).buffer_unordered(AT_ONCE).collect().await;
            self.history.memory().latest.retain(|member, _| trackers.contains_key(member));
            self.history.memory().findings.retain(|member, _| trackers.contains_key(member));
            self.history.forget_old_questions();
            // A node without the record would take every member for a former one.
            if Tick::now().since(pruned) >= PRUNE_PERIOD && self.history.consensus.record().deployment.is_some() {
                self.history.prune().await;
                pruned = Tick::now();
            }
        }
    }

    /// A round in which no gateway process answers gives no rate.
    fn note_traffic(&self, counters: &GatewayCounters, last: &mut Option<(Tick, Totals)>) {
        if counters.is_empty() {
            return;
        }
        let (at, mut now) = (Tick::now(), Totals::new());
        for (slot, clusters) in counters {
            now.extend(
                clusters
                    .iter()
                    .map(|(id, counted)| ((*slot, *id), counted.relayed_bytes))
                    .filter(|(_, bytes)| *bytes > 0),
            );
        }
        // A process that has missed this round keeps its totals, or they would all count as new in the next one.
        let silent = last
            .iter()
            .flat_map(|(_, before)| before)
            .filter(|((of, _), _)| counters.iter().all(|(slot, _)| slot != of));
        now.extend(silent.map(|(key, bytes)| (*key, *bytes)));
        if let Some((then, mut before)) = last.replace((at, now.clone())) {
            let relayed = take_growth(&mut before, now).into_iter().map(|((_, id), bytes)| (id, bytes));
            self.usage.note_traffic(relayed, at.since(then));
        }
    }

    /// `before` has the counters of the last round. A gateway outlives the daemon, so the first round only notes them.
    fn send_waits(&self, counters: GatewayCounters, before: &mut Option<Totals>) {
        let mut now = BTreeMap::new();
        for (slot, clusters) in counters {
            now.extend(clusters.into_iter().map(|(id, counters)| ((slot, id), counters.waits.values().sum::<u64>())));
        }
        let record = self.history.consensus.record();
        let mut parcels: BTreeMap<NodeId, BTreeMap<ClusterId, u64>> = BTreeMap::new();
        let is_first = before.is_none();
        let counters = before.get_or_insert_default();
        for ((_, id), new) in take_growth(counters, now).into_iter().filter(|_| !is_first) {
            for member in record.clusters.get(&id).into_iter().flat_map(|cluster| cluster.members.values()) {
                *parcels.entry(member.node).or_default().entry(id).or_default() += new;
            }
        }
        counters.retain(|(_, id), _| record.clusters.contains_key(id));
        for (node, waits) in parcels {
            self.history.send(node, Parcel::Waits(waits));
        }
    }

    fn plan_turns(&self, at: WallTime, mut trackers: BTreeMap<MemberId, Tracker>) -> Vec<Turn> {
        let (record, me) = (self.history.consensus.record(), self.history.consensus.node());
        let waits = std::mem::take(&mut self.history.memory().waits);
        let mut turns = Vec::new();
        for (cluster, member) in record.clusters_on(me).filter(|(cluster, _)| !cluster.is_drill()) {
            // A login to a Postgres that is starting would only add an error to its log.
            let report = self.reports.get(member.id);
            let runs = report
                .as_ref()
                .is_some_and(|it| matches!(it.postgres, PostgresSeen::Primary(_) | PostgresSeen::Standby(_)));
            let flush_ms = report.and_then(|it| it.service.flush()).map(|time| time.as_secs_f32() * 1000.0);
            let is_leader = cluster.leadership.leader() == Some(member.id);
            let tracker = trackers.remove(&member.id).unwrap_or_default();
            // A former leader sends once more, because its last lines say why it stopped.
            let sends = is_leader || tracker.sent.is_some();
            let others = cluster.members.values().map(|other| other.node).filter(|node| sends && *node != me);
            turns.push(Turn {
                history: self.history.clone(),
                at,
                subject: subject_of(&record, cluster, member),
                instance: self.instances.get(member.id).ok().filter(|_| runs),
                is_leader,
                copies: others.collect(),
                waiting_clients: waits.get(&cluster.id).copied().unwrap_or(0),
                host: HostLoad { flush_ms, ..self.cpu_of(cluster, member.id) },
                standbys_needed: cluster.config().map_or(0, |config| config.sync_set.needed),
                // An import, an adoption or an upgrade compares or copies the catalogs.
                extension: match cluster.has_source() || cluster.activities().next().is_some() {
                    true => MissingExtension::Leave,
                    false => MissingExtension::Create,
                },
                tracker,
            });
        }
        turns
    }

    fn cpu_of(&self, cluster: &ClusterRecord, member: MemberId) -> HostLoad {
        static CPUS: LazyLock<Option<f32>> =
            LazyLock::new(|| std::thread::available_parallelism().ok().map(|count| count.get() as f32));
        let (usage, processors) = (self.usage.latest(), |cpus: Cpus| cpus.0 as f32 / 1000.0);
        let own = usage.members.get(&member).map(|used| used.short).unwrap_or_default();
        HostLoad {
            cpus: *CPUS,
            cpu_used: usage.host.short.cpu.map(processors),
            cpu_of_member: own.cpu.map(processors),
            cpu_limit: cluster.spec.cpu_limit.map(processors),
            cpu_wait: own.cpu_wait.map(|share| f32::from(share.0) / 1000.0),
            ..HostLoad::default()
        }
    }
}

impl Turn {
    async fn run(mut self) -> (MemberId, Tracker) {
        let (member, sampled) = (self.subject.member, self.sample().await);
        if !self.copies.is_empty() {
            let log = self.new_lines().await;
            if sampled.is_some() || !log.lines.is_empty() {
                let parcel = Parcel::Leader { subject: self.subject.clone(), sample: sampled.clone(), log };
                self.copies.iter().for_each(|node| self.history.send(*node, parcel.clone()));
            }
        }
        self.tracker.sent = self.tracker.sent.filter(|_| self.is_leader);
        let (history, subject) = (&self.history, self.subject.clone());
        let Some((sample, sessions)) = sampled else {
            history.memory().latest.remove(&member);
            history.memory().findings.remove(&member);
            return (member, self.tracker);
        };
        let leads = sample.leads;
        history.memory().latest.insert(member, (subject.clone(), sample.clone()));
        history.write(move |history| history.store.write(&subject, Some((&sample, &sessions)), None)).await;
        self.keep_workload(leads).await;
        (member, self.tracker)
    }

    /// It comes after the sample, which its further questions must not delay.
    async fn keep_workload(&mut self, leads: bool) {
        let Tracker { reading: Some(now), earlier_reading, workload, .. } = &mut self.tracker else { return };
        let Some(instance) = &self.instance else { return };
        let moment = Moment {
            instance,
            at: self.at,
            leads,
            period: Duration::from_millis(period_ms() as u64),
            before: earlier_reading.as_ref().filter(|before| now.follows(before)),
            now,
            host: self.host,
            standbys_needed: self.standbys_needed,
            extension: self.extension,
        };
        let Subject { cluster, member, .. } = self.subject;
        let (step, findings) = workload.end_step(moment, self.history.last_workload_of(cluster, self.at)).await;
        let placed = |finding: Finding| finding.on_cluster(cluster).on_member(member);
        self.history.memory().findings.insert(member, findings.into_iter().map(placed).collect());
        let Some(step) = step else { return };
        for node in self.copies.iter().filter(|_| leads) {
            self.history.send(*node, Parcel::Workload { cluster, member, step: Box::new(step.clone()) });
        }
        self.history.write(move |history| history.store.add_workload(member, &step)).await;
    }

    async fn sample(&mut self) -> Option<(Sample, SessionSample)> {
        let instance = self.instance.clone()?;
        let postgres = match instance.statistics().await {
            Ok(postgres) => postgres,
            Err(error) => {
                tracing::debug!(error = %crate::error_chain::chain(&error), member = %self.subject.member, "no sample");
                return None;
            }
        };
        let at = Tick::now();
        if self.tracker.size.is_none_or(|(measured, _)| at.since(measured) >= SIZE_PERIOD) {
            self.tracker.size = Some((at, instance.databases_bytes().await.ok().map(|bytes| bytes as f64)));
        }
        let disk = self.disk(&instance).await;
        let size_bytes = self.tracker.size.and_then(|(_, bytes)| bytes);
        let reading = Reading { at, postgres, disk, size_bytes, waiting_clients: self.waiting_clients as f64 };
        let values = calc_figures(self.tracker.reading.as_ref(), &reading);
        let sample = Sample { at: self.at, leads: self.is_leader && reading.postgres.is_primary, values };
        let sessions = reading.postgres.oldest.iter().map(session_view).collect();
        self.tracker.earlier_reading = self.tracker.reading.replace(reading);
        Some((sample, SessionSample { at: Some(self.at), sessions }))
    }

    async fn disk(&mut self, instance: &AnyInstance) -> Disk {
        if self.tracker.disk.as_ref().is_some_and(|look| !look.is_finished()) {
            return Disk::default();
        }
        let config = instance.config();
        let look = self.tracker.disk.insert(tasks::spawn_blocking(move || observe_disk(&config.data_dir)));
        tokio::time::timeout(DISK_TIME_MAX, look).await.ok().and_then(Result::ok).unwrap_or_default()
    }

    async fn new_lines(&mut self) -> NewLines {
        let (directory, sent) = (self.history.run_directory(self.subject.member), self.tracker.sent);
        let read = move |_: &History| {
            let last = |count| server_log::read(&directory, LogPart::Last { count, since: None });
            let has_grown = Some(last(0)?.next_after) != sent;
            Ok(if has_grown { NewLines::choose(last(SENT_LINES_MAX + 1)?.lines, sent) } else { NewLines::default() })
        };
        let new = self.history.read(read).await.unwrap_or_default();
        self.tracker.sent = new.lines.last().map(|line| line.end).or(sent);
        new
    }
}

fn session_view(session: &OldSession) -> SampledSessionView {
    let OldSession { pid, role, database, application, state, wait, transaction_age_ms, query } = session.clone();
    let query = mask_passwords(&query).chars().take(500).collect();
    SampledSessionView { pid, role, database, application, state, wait, transaction_age_ms, query }
}

/// A file system without a block device of its own, such as overlayfs or Btrfs, has no busy time.
fn observe_disk(data_directory: &Path) -> Disk {
    let device = pgstead_nofollow::metadata(data_directory).ok().map(|found| found.dev());
    let path = device.map(|it| format!("/sys/dev/block/{}:{}/stat", rustix::fs::major(it), rustix::fs::minor(it)));
    let stat = path.and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default();
    // The kernel's Documentation/block/stat.rst numbers the fields.
    let sum =
        |fields: &[usize]| fields.iter().map(|field| stat.split_whitespace().nth(*field)?.parse::<f64>().ok()).sum();
    let space = pgstead_nofollow::statvfs(data_directory).ok();
    let free_bytes = space.map(|space| space.f_bavail as f64 * space.f_frsize as f64);
    Disk { free_bytes, busy_ms: sum(&[9]), requests: sum(&[0, 4]), requests_ms: sum(&[3, 7]) }
}
