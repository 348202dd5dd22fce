//! The actions of a member during a major upgrade, until the copy's data has the new version.

use crate::action::Action;
use crate::context::{MemberContext, Next};
use pgstead_types::report::{ClientAccess, PostgresSeen};
use pgstead_types::upgrades::{Conversion, ConvertedData, UpgradeStage};

/// `None` leaves the member to its ordinary actions.
pub(crate) fn next(context: &MemberContext<'_>) -> Option<Next> {
    // The old leader stays down, because its control file proves that its slots have every commit. Its standbys go on serving reads.
    if context.cluster.is_sealed_for_upgrade() && context.cluster.sealed_at().is_some() {
        return context.seen.as_primary().is_none().then(Next::wait);
    }
    let conversion = context.cluster.conversion.as_deref()?;
    let major = context.seen.identity().map(|identity| identity.postgres_major);
    if conversion.converted.is_some() {
        // Data of the old version never promises in the new cluster, however late its host returns.
        return (major == Some(conversion.from_major)).then(|| Next::act(Action::TakeDelta));
    }
    let is_head = conversion.head == context.member.id;
    match conversion.stage {
        // A recovered record may lack the swap. It can then reopen the old cluster, so the copy must not go on as a primary.
        _ if context.seen.as_primary().is_some() => Some(Next::act(Action::Fence)),
        UpgradeStage::Sealed if is_head => Some(convert(context)),
        // The record is older than this member's data.
        _ if major == Some(conversion.to_major) => Some(Next::wait()),
        UpgradeStage::Sealed => Some(stop_at_seal(context, conversion)),
        UpgradeStage::Preparing if is_head && major.is_some() => prepare(context, conversion),
        _ => None,
    }
}

fn prepare(context: &MemberContext<'_>, conversion: &Conversion) -> Option<Next> {
    let is_done = context.seen.conversion.as_ref().is_some_and(|it| it.survey.is_some() || !it.obstacles.is_empty());
    match context.seen.postgres {
        PostgresSeen::Standby(_) if !is_done => Some(Next::act(Action::PrepareUpgrade)),
        _ if !conversion.is_rehearsal => None,
        // A rehearsal's fork is not promoted on the old version, so that it has the same state as a real head.
        PostgresSeen::Down { .. } => Some(Next::act(Action::StartStandby {
            access: ClientAccess::Holding,
            alone: true,
            restarts: context.member.restarts,
        })),
        _ => Some(Next::wait()),
    }
}

fn convert(context: &MemberContext<'_>) -> Next {
    let seen = context.seen.conversion.as_ref();
    match seen.is_none_or(|seen| seen.data == ConvertedData::NotYet && seen.obstacles.is_empty()) {
        true => Next::act(Action::Convert),
        false => Next::wait(),
    }
}

/// A standby stops while the head runs `pg_upgrade`, so that its stop does not lengthen the pause.
fn stop_at_seal(context: &MemberContext<'_>, conversion: &Conversion) -> Next {
    match (context.seen.as_standby(), conversion.seal) {
        (Some(standby), Some(seal)) if standby.replayed > seal.lsn => Next::act(Action::StopCleanly { planned: None }),
        _ => Next::wait(),
    }
}
