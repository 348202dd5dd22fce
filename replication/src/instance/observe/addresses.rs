//! Addresses that a running Postgres goes by: the one that it was started with, and its upstream's.

use crate::instance::Instance;
use pgstead_nofollow as fs;
use pgstead_types::report::Upstream;

/// Of `postmaster.pid`, by the manual's "Database File Layout": the first address that the postmaster listens on.
const LISTEN_LINE: usize = 5;

impl Instance {
    /// The host that Postgres was started to listen on, as it stood in its configuration; `None` where none runs that says so.
    pub fn listen_address(&self) -> Option<String> {
        let text = fs::read_to_string(self.config().data_dir.join("postmaster.pid")).ok()?;
        text.lines().nth(LISTEN_LINE).map(|host| host.trim().to_string()).filter(|host| !host.is_empty())
    }

    /// Whom the standby is to stream from, and at which address.
    pub fn upstream_address(&self) -> Option<(Upstream, String, u16)> {
        self.wanted().upstream.map(|follow| (follow.of, follow.host, follow.port))
    }
}
