//! Builds libpq's connection string for a remote server. The password and the key are in files, so the string may stand in a process's
//! arguments or in `primary_conninfo`.

use crate::atomic_files::{self, Survives};
use crate::user::RunAs;
use pgstead_types::server_address::{HostPort, ServerAddress};
use std::io;
use std::path::Path;

/// Each file has the name of its parameter.
const PASSFILE: &str = "passfile";
/// A dead network is noticed within half a minute. The server may be far away.
const TIMEOUTS: &str = "connect_timeout=6 keepalives_idle=10 keepalives_interval=5 keepalives_count=3";

/// One `key=value` of a connection string, quoted.
pub fn conninfo_word(key: &str, value: &str) -> String {
    format!("{key}='{}'", value.replace('\\', "\\\\").replace('\'', "\\'"))
}

/// The connection string for the files that [`write_conninfo`] puts into `directory`. It selects the primary among the hosts. A
/// parameter that the caller appends overrides an earlier one.
pub fn conninfo(address: &ServerAddress, directory: &Path) -> String {
    let list = |part: fn(&HostPort) -> String| address.hosts.iter().map(part).collect::<Vec<_>>().join(",");
    let mut words = vec![
        conninfo_word("host", &list(|at| at.host.clone())),
        conninfo_word("port", &list(|at| at.port.to_string())),
        conninfo_word("user", &address.user),
        conninfo_word("dbname", &address.database),
        format!("sslmode={} gssencmode=disable target_session_attrs=primary {TIMEOUTS}", address.sslmode.as_str()),
    ];
    let present = files(address).filter(|(_, content)| content.is_some());
    words.extend(present.map(|(name, _)| conninfo_word(name, &directory.join(name).to_string_lossy())));
    words.join(" ")
}

/// Writes the password and the PEM files into `directory`, for `owner` alone, and returns [`conninfo`]. Only the last level of the
/// directory is created. Unchanged files are not written again.
pub fn write_conninfo(address: &ServerAddress, directory: &Path, owner: RunAs) -> io::Result<String> {
    atomic_files::ensure_directory(directory, owner)?;
    for (name, content) in files(address) {
        match content {
            Some(text) => atomic_files::ensure(&directory.join(name), text.as_bytes(), owner, Survives::PowerLoss)?,
            None => drop(atomic_files::remove(&directory.join(name))?),
        }
    }
    Ok(conninfo(address, directory))
}

fn files(address: &ServerAddress) -> impl Iterator<Item = (&'static str, Option<String>)> {
    let line = |password: &str| format!("*:*:*:*:{}\n", password.replace('\\', "\\\\").replace(':', "\\:"));
    let passfile = (PASSFILE, address.password.as_ref().map(|password| line(password.expose())));
    address.pem_files().map(|(name, pem)| (name, pem.map(str::to_string))).into_iter().chain([passfile])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_password_is_only_in_its_file() {
        let directory = tempfile::tempdir().unwrap();
        let address = ServerAddress::parse("postgres://o'neil:hunter%3A2@a,b:6000", |_| Err(String::new())).unwrap();
        let text = write_conninfo(&address, directory.path(), RunAs::myself()).unwrap();
        assert!(text.starts_with(r"host='a,b' port='5432,6000' user='o\'neil'") && !text.contains("hunter"), "{text}");
        assert_eq!(std::fs::read_to_string(directory.path().join(PASSFILE)).unwrap(), "*:*:*:*:hunter\\:2\n");
    }
}
