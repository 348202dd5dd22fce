//! Reads the address that a running Postgres listens on, and the address of its upstream.

use crate::instance::Instance;
use pgstead_nofollow as fs;
use pgstead_types::report::Upstream;

/// The index of the line in `postmaster.pid` with the first listen address (Postgres manual, "Database File Layout").
const LISTEN_LINE: usize = 5;

impl Instance {
    /// The first entry of `listen_addresses` that the running postmaster was started with. `None` if `postmaster.pid` has none.
    pub fn listen_address(&self) -> Option<String> {
        let text = fs::read_to_string(self.config().data_dir.join("postmaster.pid")).ok()?;
        text.lines().nth(LISTEN_LINE).map(|host| host.trim().to_string()).filter(|host| !host.is_empty())
    }

    /// The member that the standby is configured to stream from, with its host and port.
    pub fn upstream_address(&self) -> Option<(Upstream, String, u16)> {
        self.wanted()
            .upstream
            .filter(|follow| follow.source.is_none())
            .map(|follow| (follow.of, follow.host, follow.port))
    }
}
