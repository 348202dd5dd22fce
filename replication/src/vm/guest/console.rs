//! Copies the guest's server log to its serial port, which the host's guard appends to the member's log. The port is slow, so Postgres
//! does not write there itself.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

/// The copy skips older text when it is this far behind.
const BACKLOG_BYTES_MAX: u64 = 256 << 10;

pub struct Console {
    log: PathBuf,
    copied_bytes: Mutex<u64>,
}

impl Console {
    pub fn new(log: PathBuf) -> Self {
        // A terminal would end every line with CR LF.
        if let Ok(mut modes) = rustix::termios::tcgetattr(io::stderr()) {
            modes.make_raw();
            let _only_looks = rustix::termios::tcsetattr(io::stderr(), rustix::termios::OptionalActions::Now, &modes);
        }
        Self { log, copied_bytes: Mutex::new(0) }
    }

    /// Blocks until the log's present end has left the guest.
    pub fn catch_up(&self) -> io::Result<()> {
        let mut copied_bytes = self.copied_bytes.lock().unwrap_or_else(PoisonError::into_inner);
        let (log, mut port) = (File::open(&self.log)?, io::stderr());
        let end = log.metadata()?.len();
        // The guard's rotation truncates the file.
        let from = if end < *copied_bytes { 0 } else { *copied_bytes };
        let first = from.max(end.saturating_sub(BACKLOG_BYTES_MAX));
        if first > from {
            writeln!(
                port,
                "\npgstead guest: {} bytes of the log are left out, because Postgres logs too fast",
                first - from
            )?;
        }
        let mut text = vec![0; (end - first) as usize];
        *copied_bytes = end;
        if !text.is_empty() {
            log.read_exact_at(&mut text, first)?;
            port.write_all(&text)?;
            rustix::termios::tcdrain(port)?;
        }
        Ok(())
    }
}
