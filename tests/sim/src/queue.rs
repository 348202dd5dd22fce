//! The events that have not happened yet, in the order of their times. Events of the same time stay in the order in which they were added.

use pgstead_types::Tick;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// Only small keys are sorted. An event stays in its slot, because moving it costs more than comparing it.
pub(crate) struct Queue<E> {
    /// The time, the serial number and the slot of each event.
    order: BinaryHeap<Reverse<(Tick, u64, usize)>>,
    slots: Vec<Option<E>>,
    free: Vec<usize>,
    added: u64,
}

impl<E> Queue<E> {
    pub fn new() -> Self {
        Self { order: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), added: 0 }
    }

    pub fn add(&mut self, time: Tick, event: E) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        self.slots[slot] = Some(event);
        self.added += 1;
        self.order.push(Reverse((time, self.added, slot)));
    }

    pub fn next_time(&self) -> Option<Tick> {
        self.order.peek().map(|Reverse((time, ..))| *time)
    }

    pub fn pop_due(&mut self, now: Tick) -> Option<E> {
        self.next_time().filter(|time| *time <= now)?;
        let Reverse((.., slot)) = self.order.pop()?;
        self.free.push(slot);
        self.slots[slot].take()
    }

    pub fn remove(&mut self, goes: impl Fn(&E) -> bool) {
        let Self { order, slots, free, .. } = self;
        order.retain(|&Reverse((.., slot))| {
            let is_removed = slots[slot].take_if(|event| goes(event)).is_some();
            free.extend(is_removed.then_some(slot));
            !is_removed
        });
    }
}
