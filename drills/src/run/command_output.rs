//! Passes the output of the user's command on to standard error, and keeps its end for the report.

use crate::sudo::caller;
use std::io::{self, PipeWriter, Read, Write};
use std::time::Duration;
use tokio::sync::oneshot;

/// A test runner's summary fits, and a report stays small.
const SHOWN_BYTES_MAX: usize = 4 << 10;
/// The keeper has ended every process of the command by then, so only a blocked standard error takes this long.
const DRAIN_TIME: Duration = Duration::from_secs(10);

pub struct CommandOutput(oneshot::Receiver<Vec<u8>>);

impl CommandOutput {
    /// Returns the pipe that the command writes to. A thread reads it, because a slow terminal must not hold up the load.
    pub fn start() -> io::Result<(Self, PipeWriter)> {
        let (reader, writer) = io::pipe()?;
        // Under sudo, `>/dev/stderr` opens the pipe again as the caller.
        std::os::unix::fs::fchown(&writer, caller().map(|(user, _)| user), None)?;
        let (send, receive) = oneshot::channel();
        std::thread::Builder::new().spawn(move || send.send(pass_on(reader, io::stderr())))?;
        Ok((Self(receive), writer))
    }

    /// The end of the output, with each of `secrets` masked.
    pub async fn end(self, secrets: &[String]) -> String {
        let kept = tokio::time::timeout(DRAIN_TIME, self.0).await.ok().and_then(Result::ok);
        shown(&kept.unwrap_or_default(), secrets)
    }
}

/// Keeps twice as much as is shown, so that a secret at the cut is still whole when it is masked.
fn pass_on(mut from: impl Read, mut to: impl Write) -> Vec<u8> {
    let (mut kept, mut chunk) = (Vec::new(), [0; 8 << 10]);
    loop {
        match from.read(&mut chunk) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Ok(0) | Err(_) => return kept,
            Ok(length) => {
                // The command goes on if standard error is closed.
                let _ = to.write_all(&chunk[..length]);
                kept.extend(&chunk[..length]);
                kept.drain(..kept.len().saturating_sub(2 * SHOWN_BYTES_MAX));
            }
        }
    }
}

fn shown(kept: &[u8], secrets: &[String]) -> String {
    let text = masked(&String::from_utf8_lossy(kept), secrets);
    text[text.ceil_char_boundary(text.len().saturating_sub(SHOWN_BYTES_MAX))..].to_string()
}

/// Each byte of a secret becomes a star, so the text keeps its length.
pub fn masked(text: &str, secrets: &[String]) -> String {
    secrets.iter().fold(text.to_string(), |text, secret| text.replace(secret, &"*".repeat(secret.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_is_passed_on_and_no_part_of_a_secret_is_shown() {
        let secrets = ["XYZZY".to_string()];
        for padding in 0..8 {
            let output = format!("{}{}end", "ü XYZZY".repeat(5000), " ".repeat(padding));
            let mut passed_on = Vec::new();
            let shown = shown(&pass_on(output.as_bytes(), &mut passed_on), &secrets);
            assert_eq!(passed_on, output.as_bytes());
            assert!(shown.len() <= SHOWN_BYTES_MAX && shown.ends_with("end") && shown.contains("ü *****"));
            assert!(!shown.contains(['X', 'Y', 'Z']), "{shown}");
        }
    }
}
