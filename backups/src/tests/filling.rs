//! WAL that the repository and a new leader both lack.

use super::world::*;
use crate::{Progress, Sender, expire};
use pgstead_types::Lsn;
use pgstead_types::backups::Target;

impl World {
    /// Of a member whose oldest segment has this number.
    fn sender_from(&self, segment: usize) -> Sender {
        let (chain, oldest) = (&self.chain, Lsn((segment * SEGMENT) as u64));
        Sender::open(
            self.archive.clone(),
            std::sync::Arc::new(pgstead_nofollow::OnHost),
            &self.path("pg_wal"),
            chain.timeline,
            chain.segment_size,
            oldest,
        )
        .unwrap()
    }

    fn send_from(&self, segment: usize) {
        let mut sender = self.sender_from(segment);
        while sender.send(self.end()).unwrap().is_some() {}
        sender.note_alive(self.now).unwrap();
    }
}

#[test]
fn only_a_member_whose_wal_continues_the_repository_fills_the_gap() {
    let mut world = World::new();
    assert!(!world.sender_from(3).would_leave_gap().unwrap(), "no backup needs earlier WAL");
    world.backup().unwrap();
    let unsent = world.commit(10);
    world.change(4 * SEGMENT);
    world.fail_over(world.end());
    assert!(world.sender_from(3).would_leave_gap().unwrap());

    let fill =
        |segment| world.sender_from(segment).fill_gap(Lsn(3 * SEGMENT as u64), world.end(), &Progress::default());
    assert_eq!((fill(1).unwrap(), fill(0).unwrap()), (false, true));
    assert!(!world.sender_from(3).would_leave_gap().unwrap());
    world.send_from(3);
    assert_eq!((world.stop(Target::Transaction(10)), world.stop(Target::Latest)), (unsent, world.end()));
}

#[test]
fn the_range_before_a_gap_keeps_its_idle_end_across_a_failover_and_retention() {
    let mut world = World::new();
    let end = world.backup().unwrap().end.lsn;
    let idle = world.pass(HOUR_S);
    world.send().unwrap();
    world.change(4 * SEGMENT);
    world.fail_over(world.end());
    world.send_from(3);
    for _ in 0..3 {
        assert_eq!(world.stop(Target::Time(idle)), end);
        let (schedule, window) = ("daily keep 14d".parse().unwrap(), "7d".parse().unwrap());
        expire(&world.archive, &schedule, window, world.now, &Progress::default()).unwrap();
        world.pass(24 * HOUR_S);
    }
}
