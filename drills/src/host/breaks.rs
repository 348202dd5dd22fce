//! The breaks of the lines between regions: one line at a time, in turns, and the same lengths in every run. Pure.

use crate::drill::lines::BREAK_MIN;
use pgstead_types::Tick;
use std::collections::BTreeMap;
use std::time::Duration;

/// Between the end of one break and the start of the next. TCP has retransmitted everything by then.
const PAUSE: Duration = Duration::from_secs(12);
/// The first break comes during the first fault, even in a short drill.
const FIRST_PAUSE: Duration = Duration::from_secs(3);

/// The names of a line's regions, in order.
pub type Ends = [String; 2];

pub struct Breaks {
    /// The lines that break, each with its longest break.
    lines: Vec<(Ends, Duration)>,
    /// The number of the present or next break, and its start.
    next: Option<(usize, Tick)>,
}

impl Breaks {
    pub fn new(lines: BTreeMap<Ends, Duration>) -> Self {
        Self { lines: lines.into_iter().collect(), next: None }
    }

    /// The line that is broken now. The schedule begins with the first call.
    pub fn broken(&mut self, now: Tick) -> Option<&Ends> {
        let (mut number, mut start) = self.next.unwrap_or((0, now + FIRST_PAUSE));
        loop {
            let (ends, longest) = self.lines.get(number.checked_rem(self.lines.len())?)?;
            let ninths = [3, 9, 0, 6, 2, 8, 5, 1, 7, 4][number % 10];
            let end = start + BREAK_MIN + longest.saturating_sub(BREAK_MIN) * ninths / 9;
            if now < end {
                self.next = Some((number, start));
                return (now >= start).then_some(ends);
            }
            (number, start) = (number + 1, end + PAUSE);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_break_in_turns_for_one_to_ten_seconds() {
        let line = |other: &str| (["a".to_string(), other.to_string()], Duration::from_secs(10));
        let mut breaks = Breaks::new([line("b"), line("c")].into());
        let seconds: String = (0..45)
            .map(|second| {
                breaks.broken(Tick::from_millis(second * 1000)).map_or(".".to_string(), |ends| ends[1].clone())
            })
            .collect();
        assert_eq!(seconds, "...bbbb............cccccccccc............b...");
        assert_eq!(Breaks::new(BTreeMap::new()).broken(Tick::default()), None);
    }
}
