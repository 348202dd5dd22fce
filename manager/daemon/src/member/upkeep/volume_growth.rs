//! Grows a member's volume to the size in the spec, and automatically when it is nearly full or fills fast. Each member has a separate
//! task for this, so the volume can grow during a long copy, and no step waits for it.

use crate::error_chain::chain;
use crate::stop_signal::stopped;
use crate::storage::Pools;
use crate::tasks;
use pgstead_consensus::{Consensus, TokioRuntime};
use pgstead_types::autoscale::Trend;
use pgstead_types::record::MemberRecord;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Bytes, ClusterId, Finding, FindingCode, MemberId, Tick, VolumeId};
use pgstead_volumes::{Extension, Part, Refusal, Support, Volume};
use rustix::fs::StatVfs;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How often the volume's free space is measured.
const LOOK: Duration = Duration::from_secs(2);
/// How long to wait after an extension of the volume has failed or was refused. An operator may free space in the meantime.
const RETRY: Duration = Duration::from_secs(30);
/// A volume grows when it would be full within this time. That leaves an operator time to act if the pool refuses.
const AHEAD: Duration = Duration::from_secs(600);
/// Volumes never shrink, so only growth that lasts for at least a quarter of this time counts.
const TREND_WINDOW: Duration = Duration::from_secs(300);

/// The size and free space of a member's data volume and WAL volume. Clones share the state.
#[derive(Clone, Default)]
pub struct Growth {
    parts: Arc<Mutex<BTreeMap<Part, Seen>>>,
    /// Whether the member's data directory is being copied.
    copying: Arc<AtomicBool>,
}

#[derive(Clone)]
struct Seen {
    path: PathBuf,
    /// The capacity of the data volume or WAL volume.
    size: Bytes,
    /// The free space, if it has been measured since the last change of size.
    free: Option<Bytes>,
    failed: Option<String>,
}

impl Growth {
    /// Starts tracking the sizes of a newly opened volume and its WAL volume, so that they can be grown. If the pool does not enforce
    /// volume sizes (`limits` is false), nothing is tracked.
    pub fn opened(&self, volume: Option<&Volume>, limits: bool) {
        let mut seen = self.seen();
        seen.clear();
        let Some(volume) = volume.filter(|_| limits) else { return };
        let data = volume.size.map(|size| (Part::Data, volume.path.clone(), size));
        let wal = volume.wal.as_ref().map(|wal| (Part::Wal, wal.path.clone(), wal.size));
        let parts = data.into_iter().chain(wal);
        seen.extend(parts.map(|(part, path, size)| (part, Seen { path, size, free: None, failed: None })));
    }

    pub fn note_copying(&self, copying: bool) {
        self.copying.store(copying, Ordering::Relaxed);
    }

    pub fn size(&self, part: Part) -> Option<Bytes> {
        self.seen().get(&part).map(|seen| seen.size)
    }

    /// Findings about a volume that failed to grow, or that is nearly full and may not grow.
    pub fn findings(&self, spec: &ClusterSpec, member: &MemberRecord) -> Vec<Finding> {
        self.seen().iter().filter_map(|(part, seen)| seen.finding(*part, spec, member)).collect()
    }

    fn change(&self, part: Part, change: impl FnOnce(&mut Seen)) {
        // If the member's volume has been closed in the meantime, its size is no longer tracked, and there is nothing to update.
        if let Some(seen) = self.seen().get_mut(&part) {
            change(seen);
        }
    }

    fn seen(&self) -> MutexGuard<'_, BTreeMap<Part, Seen>> {
        self.parts.lock().expect("nothing panics while it holds what was seen")
    }
}

impl Seen {
    fn finding(&self, part: Part, spec: &ClusterSpec, member: &MemberRecord) -> Option<Finding> {
        let (name, size) = (&member.name, self.size);
        let volume = match part {
            Part::Data => "volume",
            Part::Wal => "log volume",
        };
        if let Some(why) = &self.failed {
            return Some(Finding::error(
                FindingCode::VolumeNotGrown,
                format!("the {volume} of {name} failed to grow to more than {size}: {why}; it is retried every 30 s"),
            ));
        }
        let may_grow = wanted(spec, part, size, self.free).is_some();
        let free = self.free.filter(|free| !may_grow && spec.volume_growth.is_low(size, *free))?;
        let how = match (part, spec.volume_limit) {
            (Part::Wal, _) => "it does not grow automatically (wal_volume_size)".to_string(),
            (Part::Data, Some(limit)) => format!("it may grow no more (volume_limit = {limit})"),
            (Part::Data, None) => "it does not grow automatically (there is no volume_limit)".to_string(),
        };
        Some(Finding::warning(
            FindingCode::VolumeNearlyFull,
            format!(
                "the {volume} of {name} has {free} of {size} left, and {how}; enlarge it with `pgstead cluster \
                 update`"
            ),
        ))
    }
}

/// The finding for a member whose WAL is on the data volume although the spec asks for a separate WAL volume.
pub fn no_wal(
    spec: &ClusterSpec,
    member: &MemberRecord,
    volume: &Volume,
    wal_volume_support: Support,
) -> Option<Finding> {
    let asked = spec.wal_volume_size.filter(|_| volume.wal.is_none())?;
    let name = &member.name;
    let why = match wal_volume_support {
        Support::Unsupported { why } => format!("its pool cannot provide one: {why}"),
        Support::Offered => {
            format!("the member was created without a WAL volume; `pgstead member rebuild {name}` gives it one")
        }
    };
    Some(Finding::info(
        FindingCode::NoWalVolume,
        format!(
            "the WAL of {name} should have its own volume (wal_volume_size = {asked}), and is with the data \
             instead: {why}"
        ),
    ))
}

/// The task that grows one member's volumes.
pub struct Grower {
    pub cluster: ClusterId,
    pub member: MemberId,
    pub consensus: Consensus<TokioRuntime>,
    pub storage: Pools,
    pub growth: Growth,
}

impl Grower {
    /// Runs until the member leaves the cluster, or until `stop`.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        if !self.storage.may_extend() {
            return;
        }
        let mut record = self.consensus.watch_record();
        // The first pass always calls the driver, to finish an extension that the previous daemon's exit interrupted.
        let (mut looks, mut not_before) = ([Look::at(Part::Data), Look::at(Part::Wal)], Tick::now());
        loop {
            let now = record.get();
            let Some(cluster) = now.clusters.get(&self.cluster) else { return };
            let Some(member) = cluster.members.get(&self.member) else { return };
            if Tick::now() >= not_before {
                let mut grown = true;
                for look in &mut looks {
                    grown &= self.look(&cluster.spec, member.volume, look).await;
                }
                not_before = Tick::now() + if grown { Duration::ZERO } else { RETRY };
            }
            let revision = cluster.revision;
            let id = self.cluster;
            tokio::select! {
                () = stopped(&mut stop) => return,
                changed = record.wait_until(|next| next.clusters.get(&id).is_none_or(|c| c.revision != revision)) => {
                    if changed.is_err() {
                        return;
                    }
                    // Retry growing the volume at once: the new spec may ask for a size that the pool accepts.
                    not_before = Tick::now();
                }
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    /// Measures the data volume or WAL volume, and extends it if necessary. Returns `false` if the extension must be retried.
    async fn look(&self, spec: &ClusterSpec, volume: VolumeId, look: &mut Look) -> bool {
        let part = look.part;
        let Some(Seen { path, size, .. }) = self.growth.seen().get(&part).cloned() else { return true };
        let free = measured(path, &mut look.measuring).await;
        self.growth.change(part, |seen| seen.free = free);
        // The WAL volume grows automatically only during a base copy, because all WAL written meanwhile is kept until the copy ends.
        let copying = self.growth.copying.load(Ordering::Relaxed);
        let grows = part == Part::Wal && copying;
        let low = free.filter(|free| grows && spec.volume_growth.is_low(size, *free));
        if copying {
            // A copy fills the volume fast, but ends at the size of its source.
            look.used = Trend::default();
        }
        let counted = free.map(|free| look.free_by_forecast(size, free, Tick::now()));
        let to = match wanted(spec, part, size, counted).or(low.map(|_| spec.volume_growth.grown(size))) {
            Some(to) => to,
            None if look.checked => {
                self.growth.change(part, |seen| seen.failed = None);
                return true;
            }
            None => size,
        };
        if to > size {
            tracing::info!(%volume, ?part, from = %size, %to, "a volume grows");
        }
        let Some(home) = self.storage.home(volume) else { return true };
        let mut extended = home.volumes.extend(volume, part, to).await;
        // Automatic growth asked for a volume larger than the whole pool. Grow the volume to the pool's size instead, unless the size in
        // the spec is larger than the pool too.
        if let Ok(Extension::Refused(Refusal::LargerThanPool { size: most, .. })) = extended
            && most > size
            && asked(spec, part).is_none_or(|asked| asked <= most)
        {
            extended = home.volumes.extend(volume, part, most).await;
        }
        let failed = match extended {
            Ok(Extension::Holds(size)) => {
                look.checked = true;
                // The volume's old free space is outdated by the extension. Forget it, so that the volume does not grow again before a new
                // measurement.
                self.growth.change(part, |seen| (seen.size, seen.free, seen.failed) = (size, None, None));
                return true;
            }
            Ok(Extension::NotThere) => "it is not there".to_string(),
            Ok(Extension::Refused(why)) => why.to_string(),
            Ok(Extension::Unsupported { why }) => why.to_string(),
            Err(error) => chain(&error),
        };
        tracing::warn!(%volume, ?part, why = failed, "cannot grow a volume");
        self.growth.change(part, |seen| seen.failed = Some(failed));
        false
    }
}

/// The growth task's state for the data volume or the WAL volume.
struct Look {
    part: Part,
    /// Whether the driver has confirmed the volume's size since the daemon started.
    checked: bool,
    measuring: Measuring,
    used: Trend,
}

impl Look {
    fn at(part: Part) -> Self {
        Self { part, checked: false, measuring: None, used: Trend::default() }
    }

    /// The free space, or none if the volume would be full within [`AHEAD`].
    fn free_by_forecast(&mut self, size: Bytes, free: Bytes, now: Tick) -> Bytes {
        self.used.note(now, size.0.saturating_sub(free.0), TREND_WINDOW);
        if self.used.rise_in(AHEAD) >= free.0 { Bytes(0) } else { free }
    }
}

/// A `statvfs` call that has not returned yet. No second call is made meanwhile, because each one blocks a thread.
type Measuring = Option<JoinHandle<std::io::Result<StatVfs>>>;

/// The free space available to Postgres. `None` if `statvfs` fails or the file system does not answer in time.
async fn measured(path: PathBuf, measuring: &mut Measuring) -> Option<Bytes> {
    let mut asked = match measuring.take() {
        Some(asked) => asked,
        None => tasks::spawn_blocking(move || pgstead_nofollow::statvfs(&path)),
    };
    let Ok(answer) = tokio::time::timeout(LOOK, &mut asked).await else {
        *measuring = Some(asked);
        return None;
    };
    let found = answer.ok()?.ok()?;
    Some(Bytes(found.f_bavail.saturating_mul(found.f_frsize)))
}

fn asked(spec: &ClusterSpec, part: Part) -> Option<Bytes> {
    let asked = match part {
        Part::Data => spec.volume_size,
        Part::Wal => spec.wal_volume_size,
    };
    asked.map(|asked| asked.0)
}

/// The size to which a volume should grow, if any. A WAL volume does not grow automatically: it usually fills up because of a mistake,
/// which must not fill the pool too.
fn wanted(spec: &ClusterSpec, part: Part, size: Bytes, free: Option<Bytes>) -> Option<Bytes> {
    let asked = asked(spec, part);
    if part == Part::Wal {
        return asked.filter(|to| *to > size);
    }
    let limit = spec.volume_limit.map_or(Bytes(0), |limit| limit.0);
    let low = free.filter(|free| spec.volume_growth.is_low(size, *free));
    let automatic = low.map(|_| spec.volume_growth.grown(size).min(limit));
    asked.max(automatic).filter(|to| *to > size)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;

    fn spec(size: Option<&str>, limit: Option<&str>) -> ClusterSpec {
        let parse = |text: &str| text.parse().unwrap();
        ClusterSpec { volume_size: size.map(parse), volume_limit: limit.map(parse), ..ClusterSpec::named("app") }
    }
    fn to(spec: &ClusterSpec, size: u64, free: u64) -> Option<u64> {
        wanted(spec, Part::Data, Bytes(size * GIB), Some(Bytes(free * GIB))).map(|to| to.0 / GIB)
    }

    fn member() -> MemberRecord {
        MemberRecord {
            id: MemberId::from_u128(1),
            name: "app-1".into(),
            node: pgstead_types::NodeId::from_u128(1),
            volume: VolumeId::from_u128(1),
            incarnation: 1,
            restarts: 0,
            standing: Default::default(),
        }
    }
    /// A volume of 100 GiB, with a separate WAL volume of `wal` GiB if that is given.
    fn volume(wal: Option<u64>) -> Volume {
        Volume {
            id: VolumeId::from_u128(1),
            tags: pgstead_volumes::VolumeTags {
                deployment: Default::default(),
                cluster: Default::default(),
                member: MemberId::from_u128(1),
            },
            size: Some(Bytes(100 * GIB)),
            owner: pgstead_volumes::Owner { uid: 1, gid: 1 },
            created: pgstead_types::WallTime(0),
            path: "/p/1/data".into(),
            wal: wal.map(|size| pgstead_volumes::WalPart { path: "/p/1/wal/log".into(), size: Bytes(size * GIB) }),
        }
    }

    #[test]
    fn a_wal_volume_grows_to_the_size_in_the_spec_and_never_automatically() {
        let growth = Growth::default();
        growth.opened(Some(&volume(Some(20))), true);
        assert_eq!((growth.size(Part::Data), growth.size(Part::Wal)), (Some(Bytes(100 * GIB)), Some(Bytes(20 * GIB))));
        growth.change(Part::Wal, |seen| seen.free = Some(Bytes(GIB)));
        let spec = |size: &str| ClusterSpec { wal_volume_size: size.parse().ok(), ..spec(None, Some("1TB")) };
        assert_eq!(growth.findings(&spec("30GB"), &member()), [], "it grows in a moment");
        let told = growth.findings(&spec("20GB"), &member());
        assert!(told[0].code == "volume_nearly_full" && told[0].message.contains("log volume"), "{told:?}");
        assert_eq!(wanted(&spec("20GB"), Part::Wal, Bytes(20 * GIB), Some(Bytes(0))), None);
    }

    #[test]
    fn a_missing_wal_volume_is_reported() {
        let plain = ClusterSpec::named("app");
        let asked = ClusterSpec { wal_volume_size: "20GB".parse().ok(), ..plain.clone() };
        let told = |spec, wal, support| no_wal(spec, &member(), &volume(wal), support).map(|finding| finding.message);
        assert_eq!(told(&plain, None, Support::Offered), None);
        assert_eq!(told(&asked, Some(20), Support::Offered), None);
        assert!(told(&asked, None, Support::Offered).unwrap().contains("member rebuild app-1"));
        assert!(told(&asked, None, Support::Unsupported { why: "a folder" }).unwrap().contains("a folder"));
    }

    #[test]
    fn a_volume_grows_to_the_size_in_the_spec_and_never_shrinks() {
        assert_eq!(to(&spec(Some("100GB"), None), 80, 50), Some(100));
        assert_eq!(to(&spec(Some("100GB"), None), 100, 1), None);
        assert_eq!(to(&spec(Some("100GB"), None), 120, 1), None);
        assert_eq!(to(&spec(None, None), 80, 0), None);
        assert_eq!(wanted(&spec(Some("100GB"), None), Part::Data, Bytes(GIB), None), Some(Bytes(100 * GIB)));
    }

    #[test]
    fn a_nearly_full_volume_grows_automatically_up_to_its_limit() {
        let spec = spec(Some("100GB"), Some("200GB"));
        assert_eq!(to(&spec, 100, 20), None);
        assert_eq!(to(&spec, 100, 19), Some(125));
        assert_eq!(to(&spec, 180, 5), Some(200));
        assert_eq!(to(&spec, 200, 5), None);
        assert_eq!(to(&spec, 80, 5), Some(100), "what was asked for is at hand");
        let other = ClusterSpec { volume_growth: "below 5% add 10GB".parse().unwrap(), ..spec };
        assert_eq!((to(&other, 100, 5), to(&other, 100, 4)), (None, Some(110)));
    }

    #[test]
    fn a_volume_that_fills_fast_grows_ten_minutes_ahead() {
        let first_growth = |used_gib: fn(u64) -> u64| {
            let (mut look, size) = (Look::at(Part::Data), Bytes(1000 * GIB));
            (0..900).step_by(2).find(|second| {
                let free = Bytes(size.0 - used_gib(*second) * GIB);
                let counted = look.free_by_forecast(size, free, Tick::from_millis(second * 1000));
                wanted(&spec(None, Some("2TB")), Part::Data, size, Some(counted)).is_some()
            })
        };
        assert_eq!(first_growth(|second| second), Some(400));
        assert_eq!(first_growth(|second| if second < 300 { 0 } else { 700 }), None, "one jump is no trend");
    }

    #[test]
    fn a_full_volume_that_may_not_grow_is_reported() {
        let member = member();
        let growth = Growth::default();
        growth.opened(Some(&volume(None)), true);
        let code = |growth: &Growth, spec: &ClusterSpec, free: u64| {
            growth.change(Part::Data, |seen| seen.free = Some(Bytes(free * GIB)));
            growth.findings(spec, &member).pop().map(|finding| finding.code.to_string())
        };
        assert_eq!(code(&growth, &spec(None, None), 50), None);
        assert_eq!(code(&growth, &spec(None, None), 5).as_deref(), Some("volume_nearly_full"));
        assert_eq!(code(&growth, &spec(None, Some("200GB")), 5), None, "it grows in a moment");
        assert_eq!(code(&growth, &spec(None, Some("100GB")), 5).as_deref(), Some("volume_nearly_full"));
        growth.change(Part::Data, |seen| seen.failed = Some("the pool is full".into()));
        assert_eq!(code(&growth, &spec(None, Some("200GB")), 5).as_deref(), Some("volume_not_grown"));
    }
}
