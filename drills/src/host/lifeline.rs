//! The runner as a helper process sees it: lines on standard input, until they end or a signal says to stop.

use std::io::{self, Write};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;

pub struct Lifeline {
    lines: mpsc::Receiver<String>,
    signals: [Signal; 3],
}

/// The lines of standard input. A thread reads them, because a runtime would wait for that read when it ends.
pub fn input_lines() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.blocking_send(line))
    });
    lines
}

impl Lifeline {
    /// Runs `work` on a small runtime. Signals no longer end the process by themselves.
    pub fn with<T>(work: impl AsyncFnOnce(&mut Self) -> anyhow::Result<T>) -> anyhow::Result<T> {
        let lines = input_lines();
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let signals =
                [signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?, signal(SignalKind::hangup())?];
            work(&mut Self { lines, signals }).await
        })
    }

    /// `None` when it is time to clean up.
    pub async fn next(&mut self) -> Option<String> {
        let [terminate, interrupt, hangup] = &mut self.signals;
        tokio::select! {
            line = self.lines.recv() => line,
            _ = terminate.recv() => None,
            _ = interrupt.recv() => None,
            _ = hangup.recv() => None,
        }
    }

    /// A runner that is gone is noticed by [`Self::next`].
    pub fn say(&self, word: &str) {
        let _ = writeln!(io::stdout(), "{word}");
    }
}
