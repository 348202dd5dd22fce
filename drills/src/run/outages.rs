//! The times in which clients could not commit: those that pgstead could have avoided, and those in which it said `healthy`. Pure.

use crate::load::Visit;
use pgstead_types::Tick;
use std::time::Duration;

/// From and until.
pub type Span = (Tick, Tick);

/// The spans of marked items that follow each other directly.
fn runs(items: impl Iterator<Item = (Span, bool)>) -> Vec<Span> {
    let (mut all, mut goes_on) = (Vec::<Span>::new(), false);
    for (span, is_marked) in items {
        match all.last_mut() {
            Some(last) if is_marked && goes_on => last.1 = span.1,
            _ if is_marked => all.push(span),
            _ => {}
        }
        goes_on = is_marked;
    }
    all
}

/// The spans in which every new client failed.
pub fn refusals(visits: &[Visit]) -> Vec<Span> {
    runs(visits.iter().map(|visit| ((visit.begun, visit.ended), !visit.committed)))
}

/// The longest part of any of the `gaps` that lies outside of all `excused` spans, which are in order.
pub fn longest_outage(gaps: impl Iterator<Item = Span>, excused: &[Span]) -> Duration {
    let longest_part = |(mut from, until): Span| {
        let mut longest = Duration::ZERO;
        for (begin, end) in excused {
            longest = longest.max(until.min(*begin).since(from));
            from = from.max(*end);
        }
        longest.max(until.since(from))
    };
    gaps.map(longest_part).max().unwrap_or_default()
}

/// The longest time in which every new client failed, and every look at the status found `healthy`.
pub fn longest_false_healthy(visits: &[Visit], said_healthy: &[(Tick, bool)]) -> Duration {
    let claims = runs(said_healthy.iter().map(|(at, is_healthy)| ((*at, *at), *is_healthy)));
    let longest = |(from, until): Span| claims.iter().map(|claim| until.min(claim.1).since(from.max(claim.0))).max();
    refusals(visits).into_iter().filter_map(longest).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> Tick {
        Tick::from_millis(second * 1000)
    }

    /// One character for each second. A new client fails at each `x`, and the status is `healthy` at each `h`.
    fn false_healthy(clients: &str, status: &str) -> u64 {
        let visit = |(second, mark)| Visit { begun: at(second), ended: at(second + 1), committed: mark != 'x' };
        let visits: Vec<Visit> = (0..).zip(clients.chars()).map(visit).collect();
        let said: Vec<(Tick, bool)> =
            (0..).zip(status.chars()).map(|(second, mark)| (at(second), mark == 'h')).collect();
        longest_false_healthy(&visits, &said).as_secs()
    }

    #[test]
    fn healthy_is_false_only_while_it_is_said_and_new_clients_fail() {
        assert_eq!(false_healthy("..xxxxx...", "hhhhhhhhhh"), 5);
        assert_eq!(false_healthy("..xxxxx...", "hhhh---hhh"), 1);
        assert_eq!(false_healthy("..xxxxx...", "hh------hh"), 0);
        assert_eq!(false_healthy("..xx.xxx..", "hhhhhhhhhh"), 3);
        assert_eq!(false_healthy("..........", "hhhhhhhhhh"), 0);
    }

    #[test]
    fn an_outage_counts_only_while_a_safe_way_exists() {
        let outage = |gap: (u64, u64), excused: &[(u64, u64)]| {
            let excused: Vec<Span> = excused.iter().map(|(from, until)| (at(*from), at(*until))).collect();
            longest_outage([(at(gap.0), at(gap.1))].into_iter(), &excused).as_secs()
        };
        assert_eq!(outage((10, 30), &[]), 20);
        assert_eq!(outage((10, 30), &[(9, 26)]), 4);
        assert_eq!(outage((10, 30), &[(22, 28)]), 12);
        assert_eq!(outage((10, 30), &[(5, 40)]), 0);
        assert_eq!(outage((10, 30), &[(1, 2), (50, 60)]), 20);
    }
}
