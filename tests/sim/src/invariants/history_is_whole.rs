//! Invariant: the recorded history has every timeline of the leader's WAL, including promotions whose leader died before reporting them.
//! No abandoned timeline leads: where the leader's WAL differs from the last confirmed leader's, it is on newer timelines.

use crate::world::World;
use pgstead_types::record::Leadership;

pub fn check(world: &mut World) -> Result<(), String> {
    let Some(cluster) = world.cluster() else { return Ok(()) };
    let epoch = cluster.epoch;
    if !matches!(cluster.leadership, Leadership::Confirmed { .. }) {
        return Ok(());
    }
    // After a forced failover, the recorded history may lack one of the leader's timelines. Only such a failover can elect a member on an
    // abandoned timeline.
    let forced = !cluster.forced.is_empty();
    let of_source = world.outside.as_ref().map(|outside| outside.timelines.as_slice()).unwrap_or_default();
    let noted = |timeline: &u32| {
        of_source.contains(timeline) || cluster.history.iter().any(|entry| entry.timeline.0 == *timeline)
    };
    let Some(data) = world.leader().and_then(|n| world.machines[n].data()) else { return Ok(()) };
    // `initdb` writes timeline 1, which no promotion creates and the history does not list.
    let unknown = data.wal.timelines().into_iter().filter(|timeline| *timeline > 1).find(|timeline| !noted(timeline));
    if let (Some(timeline), false) = (unknown, forced) {
        return Err(format!("the leader's log went through timeline {timeline}, and the history lacks it"));
    }
    let now = data.wal.first(data.flushed);
    match world.checks.confirmed_wal.as_ref().filter(|(of, _)| *of < epoch) {
        Some((of, before)) if !forced => {
            let newest = before.timeline(before.len());
            let same = before.records().iter().zip(now.records()).take_while(|(a, b)| a == b).count();
            let beside = now.records()[same..].iter().find(|record| record.timeline <= newest && same < before.len());
            if let Some(record) = beside {
                return Err(format!(
                    "epoch {epoch} is led with a log on timeline {} that had left the history before epoch {of}, on timeline {newest}",
                    record.timeline
                ));
            }
        }
        Some(_) => {}
        None if world.checks.confirmed_wal.is_some() => return Ok(()),
        None => {}
    }
    world.checks.confirmed_wal = Some((epoch, now));
    Ok(())
}
