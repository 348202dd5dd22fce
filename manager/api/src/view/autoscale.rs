//! Autoscaling as the API shows it: the chosen size, and the inputs of a decision.

use crate::schema::ToSchema;
use pgstead_types::autoscale::{
    Explanation, Gauge, MemberLoad, Mode, Posted, Reasoning, Resource, Role, Size, Verdict,
};
use pgstead_types::record::{ClusterRecord, Duty};
use serde::{Deserialize, Serialize};

/// The number of readers, and the reservation of each member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct SizeView {
    pub readers: u8,
    pub cpu_millicores: Option<u32>,
    pub memory_bytes: Option<u64>,
}

impl From<Size> for SizeView {
    fn from(size: Size) -> Self {
        Self {
            readers: size.readers,
            cpu_millicores: size.cpu.map(|cpu| cpu.0),
            memory_bytes: size.memory.map(|size| size.0.0),
        }
    }
}

impl SizeView {
    fn in_words(self) -> String {
        let amounts = [self.cpu_millicores.map(u64::from), self.memory_bytes, Some(self.readers.into())];
        let parts = Resource::ALL.into_iter().zip(amounts);
        let parts =
            parts.filter_map(|(resource, amount)| Some(format!("{} {}", resource.key(), resource.show(amount?))));
        parts.collect::<Vec<_>>().join(", ")
    }
}

/// The size of an autoscaled cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScaledView {
    /// `advise` or `act`.
    #[schema(value_type = String)]
    pub mode: Mode,
    pub size: SizeView,
    /// The readers that serve now.
    pub serving_readers: usize,
    /// The size that the mode `act` would choose, if it differs.
    pub advised: Option<SizeView>,
}

impl ScaledView {
    pub fn new(cluster: &ClusterRecord) -> Self {
        Self {
            mode: cluster.spec.autoscale.mode(),
            size: cluster.size().into(),
            serving_readers: cluster.members_with(Duty::Reader).count(),
            advised: cluster.scaled.advised.filter(|advised| *advised != cluster.size()).map(SizeView::from),
        }
    }

    pub fn in_words(&self) -> String {
        let serving = match self.serving_readers {
            count if count == usize::from(self.size.readers) => String::new(),
            count => format!(" ({count} serving)"),
        };
        let advice = match (self.mode, self.advised) {
            (Mode::Act, _) => String::new(),
            (Mode::Advise, None) => "; no change is advised".to_string(),
            (Mode::Advise, Some(advised)) => format!("; advised: {}", advised.in_words()),
        };
        format!("{}{serving}{advice}", self.size.in_words())
    }
}

/// The inputs and the result of the controller's last look at a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AutoscaleView {
    pub cluster: String,
    pub scaled: ScaledView,
    pub target: String,
    pub grow_after_s: u64,
    pub shrink_after_s: u64,
    /// How long the last new reader took until it served.
    pub reader_build_s: Option<u32>,
    /// The cluster's largest share of the deployment's CPU or memory, divided by its weight, in millionths. The smallest grows first.
    pub dominant_share_ppm: u64,
    pub posted: Option<PostedView>,
    /// The members that serve clients.
    pub members: Vec<MemberLoadView>,
    pub resources: Vec<ScaledResourceView>,
}

/// The figures of the user's own program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct PostedView {
    pub load: Option<u32>,
    pub cpu_millicores: Option<u32>,
    pub memory_bytes: Option<u64>,
    pub expires_in_s: u64,
}

/// Averages over 10 s. `null` means not measured.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MemberLoadView {
    pub name: String,
    /// `leader`, `standby` or `reader`.
    #[schema(value_type = String)]
    pub role: Role,
    pub cpu_millicores: Option<u64>,
    /// The CPU of clients' sessions, without the replay of WAL.
    pub client_cpu_millicores: Option<u64>,
    pub sessions: Option<u64>,
    pub memory_pressure_permille: Option<u64>,
    pub refaults_per_second: Option<u64>,
    /// The memory without the page cache.
    pub pinned_bytes: Option<u64>,
}

/// The decision about one resource. Amounts are written as in a spec.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ScaledResourceView {
    /// `cpu`, `memory` or `readers`.
    #[schema(value_type = String)]
    pub resource: Resource,
    pub bounds: Option<String>,
    /// The amount that the load asks for at this moment, within the bounds.
    pub wanted: Option<String>,
    /// The load, its average, its trend and its earlier peaks.
    pub figures: String,
    /// `steady`, `waiting`, `grow`, `shrink`, `paused`, `unmeasured` or `no_room`.
    #[schema(value_type = String)]
    pub verdict: Verdict,
    pub why: String,
}

impl AutoscaleView {
    pub fn new(cluster: &ClusterRecord, explanation: Explanation) -> Self {
        let table = cluster.spec.autoscale;
        let resources =
            explanation.resources.into_iter().map(|Reasoning { resource, wanted, figures, verdict, why }| {
                let bounds = table.bounds_of(resource).map(|bounds| bounds.map(|end| resource.show(end)).to_string());
                ScaledResourceView {
                    resource,
                    bounds,
                    wanted: wanted.map(|amount| resource.show(amount)),
                    figures,
                    verdict,
                    why,
                }
            });
        Self {
            cluster: cluster.spec.name.clone(),
            scaled: ScaledView::new(cluster),
            target: table.target().to_string(),
            grow_after_s: table.grow_after().as_secs(),
            shrink_after_s: table.shrink_after().as_secs(),
            reader_build_s: cluster.scaled.reader_build_s,
            dominant_share_ppm: explanation.dominant_share_ppm,
            posted: explanation.load.posted.map(PostedView::from),
            members: explanation.load.members.into_iter().map(MemberLoadView::from).collect(),
            resources: resources.collect(),
        }
    }
}

impl From<Posted> for PostedView {
    fn from(Posted { load, cpu, memory, valid_for }: Posted) -> Self {
        Self {
            load,
            cpu_millicores: cpu.map(|cpu| cpu.0),
            memory_bytes: memory.map(|size| size.0.0),
            expires_in_s: valid_for.as_secs(),
        }
    }
}

impl From<MemberLoad> for MemberLoadView {
    fn from(member: MemberLoad) -> Self {
        let now = |gauge: Option<Gauge>| gauge.map(|gauge| gauge.now);
        Self {
            name: member.name,
            role: member.role,
            cpu_millicores: now(member.cpu),
            client_cpu_millicores: now(member.client_cpu),
            sessions: now(member.sessions),
            memory_pressure_permille: member.memory.map(|memory| memory.pressure_permille),
            refaults_per_second: member.memory.map(|memory| memory.refaults_per_second),
            pinned_bytes: member.memory.map(|memory| memory.pinned.0),
        }
    }
}
