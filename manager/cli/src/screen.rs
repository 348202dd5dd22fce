//! The commands' input and output: the terminal, or a test's buffers.

use crate::exit::Failure;
use crate::output::Output;
use crate::plain::shown;
use serde::Serialize;
use std::io::{BufRead, IsTerminal, Write};

/// Tables are readable from here on; narrower terminals wrap them.
const WIDTH_MIN: u16 = 60;
/// The table width for pipes and files, so that no row is wrapped for a program that reads it.
const WIDTH_UNBOUNDED: u16 = u16::MAX;

pub struct Screen<'a> {
    pub output: Output,
    pub out: &'a mut dyn Write,
    pub err: &'a mut dyn Write,
    pub input: &'a mut dyn BufRead,
    /// A user is at the terminal and can answer questions.
    pub asks: bool,
    /// A dry run shows each question, and goes on without an answer.
    pub rehearses: bool,
    /// Progress may be drawn over itself.
    pub draws: bool,
    pub width: u16,
}

impl Screen<'_> {
    pub fn with_real<T>(output: Output, work: impl FnOnce(&mut Screen<'_>) -> T) -> T {
        let width = width(console::Term::stdout().size_checked().map(|(_, columns)| columns));
        let asks = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        work(&mut Screen {
            output,
            out: &mut std::io::stdout(),
            err: &mut std::io::stderr(),
            input: &mut std::io::stdin().lock(),
            asks,
            rehearses: false,
            draws: std::io::stderr().is_terminal() && output == Output::Table,
            width,
        })
    }

    /// Prints the value as JSON, or as the table that `table` renders.
    pub fn show<T: Serialize>(&mut self, value: &T, table: impl FnOnce(&T, u16) -> String) -> Result<(), Failure> {
        match self.output {
            Output::Table => self.text(&shown(&table(value, self.width))),
            Output::Json => {
                let text = serde_json::to_string_pretty(value).expect("views are plain JSON");
                self.text(&text)
            }
        }
    }

    /// One object per line, for streams.
    pub fn line<T: Serialize>(&mut self, value: &T, text: impl FnOnce(&T) -> String) -> Result<(), Failure> {
        match self.output {
            Output::Table => self.text(&shown(&text(value))),
            Output::Json => {
                let text = serde_json::to_string(value).expect("views are plain JSON");
                self.text(&text)
            }
        }
    }

    /// Prints text without escaping it.
    pub fn text(&mut self, text: &str) -> Result<(), Failure> {
        writeln!(self.out, "{}", text.trim_end_matches('\n'))?;
        Ok(self.out.flush()?)
    }

    /// Beside the answer, in either form of output.
    pub fn warn(&mut self, text: &str) -> Result<(), Failure> {
        Ok(writeln!(self.err, "warning: {}", shown(text))?)
    }

    /// Prints a remark to stderr, unless the output is JSON.
    pub fn note(&mut self, text: &str) -> Result<(), Failure> {
        if self.output == Output::Table {
            writeln!(self.err, "{}", shown(text))?;
        }
        Ok(())
    }
}

fn width(columns: Option<u16>) -> u16 {
    columns.map_or(WIDTH_UNBOUNDED, |columns| columns.max(WIDTH_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render;
    use pgstead_api::view::OperationView;

    #[test]
    fn rows_are_wrapped_for_a_terminal_alone() {
        let record = pgstead_api::fake::record();
        let operation = record.operations.values().next().unwrap();
        let failure = Some("a host is away; ".repeat(100));
        let all = [OperationView { failure, ..OperationView::new(&record, operation) }];
        let lines = |columns| render::operations(&all, width(columns)).lines().count();
        assert_eq!((lines(None), lines(Some(u16::MAX))), (2, 2), "its head, and one row");
        assert!(lines(Some(80)) > 10 && lines(Some(80)) < lines(Some(20)));
    }
}
