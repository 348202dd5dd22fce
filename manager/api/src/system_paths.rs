//! Where Debian, Red Hat and their kin keep the files that pgstead looks for on this machine.

use std::path::{Path, PathBuf};

/// The places that `packaged_postgres` searches, for messages.
pub const POSTGRES_PLACES: &str = "/usr/lib/postgresql/*/bin, /usr/pgsql-*/bin or /usr/bin";

const DEBIAN_CAS: &str = "/etc/ssl/certs/ca-certificates.crt";
const RED_HAT_CAS: &str = "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem";

/// The file with the public CAs. Every driver reads a file, whereas only libpq 16 and later knows `sslrootcert=system`.
pub fn system_cas() -> &'static str {
    cas_among(|file| Path::new(file).exists())
}

fn cas_among(exists: impl Fn(&str) -> bool) -> &'static str {
    if !exists(DEBIAN_CAS) && exists(RED_HAT_CAS) { RED_HAT_CAS } else { DEBIAN_CAS }
}

/// The bin directories of the servers that packages have installed. Red Hat's own, which has no version in its path, is the first.
pub fn packaged_postgres() -> Vec<PathBuf> {
    postgres_under(Path::new("/usr"))
}

/// The share directory and the library directory, if `bin` is the `/usr/bin` of a host with Red Hat's own server.
pub fn red_hat_directories(bin: &Path) -> Option<(PathBuf, PathBuf)> {
    let usr = bin.parent()?;
    let library = usr.join("lib64/pgsql");
    library.join("plpgsql.so").exists().then(|| (usr.join("share/pgsql"), library))
}

fn postgres_under(usr: &Path) -> Vec<PathBuf> {
    let entries = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let of_pgdg = entries(usr).filter(|entry| entry.file_name().to_string_lossy().starts_with("pgsql-"));
    let versions = entries(&usr.join("lib/postgresql")).chain(of_pgdg).map(|entry| entry.path());
    // A client package makes such a directory too, but only a server has this library.
    let servers = versions.filter(|version| version.join("lib/plpgsql.so").exists());
    let mut found: Vec<PathBuf> = servers.map(|version| version.join("bin")).collect();
    if red_hat_directories(&usr.join("bin")).is_some() {
        found.push(usr.join("bin"));
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_of_debian_pgdg_and_red_hat_are_found_and_clients_are_not() {
        let directory = tempfile::tempdir().unwrap();
        let usr = directory.path();
        for client in ["bin", "lib/postgresql/16/bin", "pgsql-18/bin", "pgsql-18/lib"] {
            std::fs::create_dir_all(usr.join(client)).unwrap();
        }
        assert!(postgres_under(usr).is_empty());
        for libraries in ["pgsql-17/lib", "lib/postgresql/15/lib", "lib64/pgsql", "other/lib"] {
            std::fs::create_dir_all(usr.join(libraries)).unwrap();
            std::fs::write(usr.join(libraries).join("plpgsql.so"), "").unwrap();
        }
        assert_eq!(postgres_under(usr), ["bin", "lib/postgresql/15/bin", "pgsql-17/bin"].map(|found| usr.join(found)));
    }

    #[test]
    fn the_cas_of_red_hat_are_named_where_only_they_exist() {
        assert_eq!(cas_among(|file| file == RED_HAT_CAS), RED_HAT_CAS);
        assert_eq!([cas_among(|_| true), cas_among(|_| false)], [DEBIAN_CAS; 2]);
    }
}
