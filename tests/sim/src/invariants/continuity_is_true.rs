//! Invariant: a confirmed leader has every row that the record's continuity claims for it. Gateways move sessions by that claim, so no
//! accepted loss excuses a missing row here.

use crate::world::World;
use pgstead_types::Epoch;
use std::collections::BTreeSet;

/// The rows of the runs that have gateways, each with the epoch of the primary that took it.
#[derive(Default)]
pub struct Rows {
    /// A client with `synchronous_commit = off` would take all of these for committed.
    pub written: Vec<(Epoch, u64)>,
    pub acknowledged: Vec<(Epoch, u64)>,
    checked: Epoch,
}

pub fn check(world: &mut World) -> Result<(), String> {
    let Some(cluster) = world.cluster().filter(|cluster| cluster.is_confirmed()) else { return Ok(()) };
    let (epoch, Some(kept)) = (cluster.epoch, &cluster.sessions) else { return Ok(()) };
    let claim = kept.continuity;
    if std::mem::replace(&mut world.checks.rows.checked, epoch) == epoch {
        return Ok(());
    }
    let Some(data) = world.leader().and_then(|leader| world.machines[leader].data()) else { return Ok(()) };
    let has: BTreeSet<u64> = data.wal.rows(data.flushed).collect();
    let rows = &world.checks.rows;
    for (kind, rows, since) in [
        ("acknowledged", &rows.acknowledged, claim.acknowledged_since),
        ("written", &rows.written, claim.complete_since),
    ] {
        if let Some((of, row)) = rows.iter().find(|(of, row)| (since..epoch).contains(of) && !has.contains(row)) {
            return Err(format!(
                "epoch {epoch} claims {claim:?}, and its leader lacks row {row}, {kind} in epoch {of}"
            ));
        }
    }
    Ok(())
}
