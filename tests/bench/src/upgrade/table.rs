//! Collects each round's figure with its reference, and prints them beside their aims.

use crate::figures::summary;
use std::fmt;
use std::time::Duration;

#[derive(Default)]
pub struct Table(Vec<Row>);

struct Row {
    what: String,
    reference: String,
    /// The highest ratio that meets the aim.
    aim: f64,
    rounds: Vec<(f64, f64)>,
}

impl Table {
    pub fn add(&mut self, (what, ours): (&str, f64), (reference, theirs): (&str, f64), aim: f64) {
        eprintln!("  {what}: {ours:.2}; {reference}: {theirs:.2}");
        match self.0.iter_mut().find(|row| row.what == what && row.reference == reference) {
            Some(row) => row.rounds.push((ours, theirs)),
            None => {
                self.0.push(Row { what: what.into(), reference: reference.into(), aim, rounds: vec![(ours, theirs)] })
            }
        }
    }

    pub fn add_times(&mut self, (what, ours): (&str, Duration), (reference, theirs): (&str, Duration), aim: f64) {
        self.add((&format!("{what}, in s"), ours.as_secs_f64()), (reference, theirs.as_secs_f64()), aim);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "| what | pgstead | reference | its figure | ratio | aim |\n|---|---|---|---|---|---|")?;
        for Row { what, reference, aim, rounds } in &self.0 {
            let (ours, theirs): (Vec<f64>, Vec<f64>) = rounds.iter().copied().unzip();
            let ratios: Vec<f64> = rounds.iter().map(|(ours, theirs)| ours / theirs).collect();
            let (ours, theirs, ratios) =
                (summary(&ours, 2), summary(&theirs, 2), summary(&ratios, if *aim < 1.0 { 4 } else { 2 }));
            writeln!(out, "| {what} | {ours} | {reference} | {theirs} | {ratios} | {aim} |")?;
        }
        Ok(())
    }
}
