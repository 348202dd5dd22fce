//! The rows of the benchmark, and the table that puts the run without delay beside the run with it.

use super::deployment::Distances;
use crate::figures::summary;
use std::time::Duration;

pub struct Row {
    pub what: String,
    pub figure: Figure,
}

pub enum Figure {
    /// The time of each round. The table counts its excess over the run without delay in units of `round_trip`.
    Times {
        rounds: Vec<Duration>,
        round_trip: Duration,
    },
    Text(String),
}

impl Row {
    pub fn times(what: impl Into<String>, rounds: Vec<Duration>, round_trip: Duration) -> Self {
        Self { what: what.into(), figure: Figure::Times { rounds, round_trip } }
    }

    pub fn text(what: impl Into<String>, text: String) -> Self {
        Self { what: what.into(), figure: Figure::Text(text) }
    }
}

impl Figure {
    fn cell(&self) -> String {
        match self {
            Figure::Times { rounds, .. } if rounds.len() == 1 => format!("{:.2} s", median_seconds(rounds)),
            Figure::Times { rounds, .. } => {
                format!("{} s", summary(&rounds.iter().map(Duration::as_secs_f64).collect::<Vec<_>>(), 2))
            }
            Figure::Text(text) => text.clone(),
        }
    }
}

pub fn median_seconds(times: &[Duration]) -> f64 {
    let mut times = times.to_vec();
    times.sort_unstable();
    let middle = times.get(times.len().saturating_sub(1) / 2).zip(times.get(times.len() / 2));
    middle.map_or(0.0, |(lower, upper)| (*lower + *upper).as_secs_f64() / 2.0)
}

pub fn heading(distances: Distances) -> String {
    format!("| what | no delay | {distances} | more, in round trips |\n|---|---|---|---|\n")
}

pub fn lines(near: &[Row], far: &[Row]) -> String {
    let line = |(place, far): (usize, &Row)| {
        let Some(near) = near.get(place) else { return format!("| {} | | {} | |\n", far.what, far.figure.cell()) };
        let more = match (&near.figure, &far.figure) {
            (Figure::Times { rounds: base, .. }, Figure::Times { rounds, round_trip }) if !round_trip.is_zero() => {
                let count = (median_seconds(rounds) - median_seconds(base)) / round_trip.as_secs_f64();
                format!("{count:.1} of {} ms", round_trip.as_millis())
            }
            _ => String::new(),
        };
        format!("| {} | {} | {} | {more} |\n", far.what, near.figure.cell(), far.figure.cell())
    };
    far.iter().enumerate().map(line).collect()
}
