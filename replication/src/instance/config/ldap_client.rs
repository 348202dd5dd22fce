//! Tells libldap which CA to trust, and how long to wait. `pg_hba.conf` has options for neither.
//!
//! Each backend initializes libldap at its first LDAP login, and reads the file `ldaprc` in its working directory, which is the data
//! directory. So a change applies to the next login. An environment variable would need a restart.

use crate::atomic_files::{self, Survives};
use crate::instance::InstanceConfig;
use std::io;

/// A login holds a connection slot while it waits for the directory, and ignores `authentication_timeout`.
const WAIT_SECONDS_MAX: u32 = 5;

/// Writes the files if the spec names a directory server.
pub(super) fn write_files(config: &InstanceConfig) -> io::Result<()> {
    let Some(ldap) = &config.clients.ldap else { return Ok(()) };
    let (owner, directory) = (config.owner(), config.run_file("ldap"));
    atomic_files::ensure_directory(&directory, owner)?;
    atomic_files::ensure(&directory.join("ca.crt"), ldap.ca.as_bytes(), owner, Survives::Processes)?;
    // `NETWORK_TIMEOUT` limits the connection attempt, but makes libldap 2.5 wait for the TLS handshake in an endless busy loop. With
    // StartTLS, the server has just answered by then. Never add `KEEPALIVE_IDLE` or its kin: libldap 2.5.13 crashes when it reads them.
    let uses_start_tls = ldap.server().is_some_and(|server| server.start_tls);
    let connect_limit = if uses_start_tls { format!("NETWORK_TIMEOUT {WAIT_SECONDS_MAX}\n") } else { String::new() };
    // Both CA settings override the host's `ldap.conf`.
    let text = format!(
        "# Written by pgstead; changes are overwritten.\n\
         TLS_CACERT {0}/ca.crt\n\
         TLS_CACERTDIR {0}\n\
         TLS_REQCERT demand\n\
         TIMEOUT {WAIT_SECONDS_MAX}\n\
         {connect_limit}",
        directory.display()
    );
    atomic_files::ensure(&config.data_dir.join("ldaprc"), text.as_bytes(), owner, Survives::Processes)
}
