//! Enforces the [`Order`] of requests.

use crate::vm::wire::Order;
use tokio::sync::watch;

#[derive(Default)]
struct State {
    floor: u64,
    running: Vec<u64>,
}

#[derive(Default)]
pub struct Turns(watch::Sender<State>);

/// Marks a request as running.
pub struct Turn<'a>(&'a Turns, Option<u64>);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|state| {
            if let Some(at) = state.running.iter().position(|number| Some(*number) == self.1) {
                state.running.swap_remove(at);
            }
        });
    }
}

impl Turns {
    /// Returns when the request may begin. `None` if the host has given up on it.
    pub async fn take(&self, order: Order) -> Option<Turn<'_>> {
        let mut is_late = false;
        self.0.send_modify(|state| {
            state.floor = state.floor.max(order.floor);
            is_late = order.number.is_some_and(|number| number < state.floor);
            state.running.extend(order.number.filter(|_| !is_late));
        });
        let turn = (!is_late).then(|| Turn(self, order.number))?;
        let mut changes = self.0.subscribe();
        changes.wait_for(|state| state.running.iter().all(|number| *number >= order.floor)).await.ok()?;
        Some(turn)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    fn order(number: Option<u64>, floor: u64) -> Order {
        Order { number, floor, finishes: true }
    }

    #[tokio::test]
    async fn a_change_that_arrives_after_the_host_gave_up_on_it_is_refused() {
        let turns = Turns::default();
        assert!(turns.take(order(None, 6)).await.is_some());
        assert!(turns.take(order(Some(5), 0)).await.is_none());
        assert!(turns.take(order(Some(7), 6)).await.is_some());
    }

    #[tokio::test]
    async fn a_later_request_waits_for_a_change_that_the_host_gave_up_on() {
        let turns = Turns::default();
        let follow = turns.take(order(Some(5), 0)).await;
        assert!(turns.take(order(None, 0)).await.is_some(), "a change that is still awaited holds up nothing");
        let mut probe = std::pin::pin!(turns.take(order(None, 6)));
        assert!(matches!(probe.as_mut().poll(&mut Context::from_waker(Waker::noop())), Poll::Pending));
        drop(follow);
        assert!(probe.await.is_some());
    }
}
