//! Takes the leadership from a member that never leads. It leads because its rule or its label is new, because the cluster's data began
//! on its host, or because a failover was forced.

use super::memory::{RegionMemory, RegionPlan, RegionStep};
use super::return_home::obstacle_to_leading;
use crate::assessments::home_regions::preference;
use crate::observed::Observed;
use crate::timeouts::Policy;
use pgstead_types::record::{ClusterRecord, MemberRecord, Record};
use pgstead_types::{Finding, FindingCode};

pub(super) fn plan(
    record: &Record,
    cluster: &ClusterRecord,
    observed: &Observed,
    policy: &Policy,
    memory: &RegionMemory,
    leader: &MemberRecord,
) -> RegionPlan {
    if cluster.switchover.is_some() {
        return RegionPlan::default();
    }
    let mut successors = Vec::from_iter(cluster.lasting_members().filter(|member| !cluster.never_leads(member.id)));
    successors.sort_by_key(|member| preference(cluster, observed, member));
    let obstacle = |member: &MemberRecord| match cluster.may_act_unasked() {
        true => obstacle_to_leading(record, cluster, observed, policy, member),
        false => {
            Some(format!("the cluster is paused; `pgstead cluster switchover {}` hands over now", cluster.spec.name))
        }
    };
    let step =
        successors.iter().find(|member| obstacle(member).is_none()).map(|member| RegionStep::HandOver(member.id));
    let why_not = match step {
        Some(step) => memory.refusal(step).map(str::to_string),
        None => successors
            .first()
            .map_or_else(|| Some("no member that stays may lead".to_string()), |first| obstacle(first)),
    };
    let what = format!("{} leads, but a rule for its host says that it never does", leader.name);
    let finding = match why_not {
        Some(why) => Finding::warning(FindingCode::LeaderHandsOver, format!("{what}. It cannot hand over yet: {why}")),
        None => Finding::info(FindingCode::LeaderHandsOver, format!("{what}. It hands over by a switchover")),
    };
    RegionPlan { step: step.filter(|step| memory.may_try(*step, observed.now)), findings: vec![finding] }
}
