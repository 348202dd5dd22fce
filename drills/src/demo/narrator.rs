//! Prints the demo's output: headings, command lines, their output, and events with relative times.

use std::io::{IsTerminal, Write};
use std::time::Duration;

pub struct Narrator {
    colours: bool,
    chapter: u32,
}

impl Narrator {
    pub fn new() -> Self {
        let colours = std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none();
        Self { colours, chapter: 0 }
    }

    fn painted(&self, code: &str, text: &str) -> String {
        if self.colours { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() }
    }

    /// Prints a line and ignores write errors. If the reader has closed the pipe, the demo must still finish and clean up.
    fn line(&self, text: &str) {
        let mut out = std::io::stdout().lock();
        let _ = writeln!(out, "{text}").and_then(|()| out.flush());
    }

    pub fn heading(&mut self, text: &str) {
        self.chapter += 1;
        let text = format!("{}. {text}", self.chapter);
        self.line(&format!("\n{}", self.painted("1", &text)));
    }
    pub fn plain(&self, text: &str) {
        self.line(text);
    }
    pub fn say(&self, text: &str) {
        self.line(&format!("   {text}"));
    }
    /// Prints a command line behind a shell prompt.
    pub fn typed(&self, text: &str) {
        self.line(&format!("   {}", self.painted("36", &format!("$ {text}"))));
    }
    /// Prints one line of a command's output, indented.
    pub fn answer(&self, text: &str) {
        self.line(format!("     {text}").trim_end());
    }
    /// Prints an event with its time in milliseconds since a starting point, such as the kill of the leader.
    pub fn at(&self, since: Duration, text: &str) {
        self.line(&format!("   {:>+7} ms  {text}", since.as_millis()));
    }
    pub fn good(&self, text: &str) {
        self.line(&format!("   {}", self.painted("32", text)));
    }
}
