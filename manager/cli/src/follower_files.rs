//! The directory that `pgstead follower add` writes: one file for pgstead, and the certificates and a script for plain Postgres.

use crate::connection::write_files;
use crate::exit::Failure;
use pgstead_api::view::FollowerCredentials;
use pgstead_types::followers::FOLLOWER_ROLE;
use pgstead_types::text::shell_word;
use std::path::Path;

const CREDENTIALS: &str = "follower.json";
pub const SCRIPT: &str = "follow.sh";

/// A follower's key is shown only once, so the directory is checked before the follower is added.
pub fn prepare(directory: &Path) -> Result<(), Failure> {
    let bad = |why: &dyn std::fmt::Display| Failure::usage(format!("{} cannot be used: {why}", directory.display()));
    write_files(directory, &[]).and_then(|()| tempfile::tempfile_in(directory)).map_err(|why| bad(&why))?;
    match std::fs::read_dir(directory).map_err(|why| bad(&why))?.next() {
        Some(_) => Err(bad(&"it has files; expected a new or empty directory")),
        None => Ok(()),
    }
}

pub fn save(directory: &Path, credentials: &FollowerCredentials) -> Result<(), Failure> {
    let files = [
        (CREDENTIALS, serde_json::to_string_pretty(credentials).expect("credentials are a plain struct")),
        ("ca.pem", credentials.ca_pem.clone()),
        ("follower.crt", credentials.certificate_pem.clone()),
        ("follower.key", credentials.key_pem.expose().to_string()),
        ("settings.conf", render_settings(credentials)),
        (SCRIPT, render_script(include_str!("follow.sh"), credentials)),
        ("rejoin.sh", render_script(include_str!("rejoin.sh"), credentials)),
    ];
    write_files(directory, &files.map(|(name, text)| (directory.join(name), text))).map_err(|why| {
        Failure::failed(format!(
            "the credentials cannot be written into {}: {why}; remove the follower, and add it again",
            directory.display()
        ))
    })
}

/// An error never quotes the file, because it holds a key.
pub fn read(directory: &Path) -> Result<FollowerCredentials, Failure> {
    let path = if directory.is_file() { directory.to_path_buf() } else { directory.join(CREDENTIALS) };
    let bad = |why: &str| {
        Failure::usage(format!(
            "{} {why}; expected the directory that `pgstead follower add --save` wrote",
            path.display()
        ))
    };
    if !path.exists() {
        return Err(bad("is missing or not accessible"));
    }
    let text: String = crate::secret_file::read("the follower's directory", &path, &mut std::io::empty())?;
    serde_json::from_str(&text).map_err(|error| bad(&format!("is damaged in line {}", error.line())))
}

/// The follower's connection string, without `sslrootcert`, `sslcert` and `sslkey`.
pub fn conninfo(credentials: &FollowerCredentials) -> String {
    let (hosts, port) = (credentials.hosts.join(","), credentials.port);
    format!("host={hosts} port={port} user={FOLLOWER_ROLE} sslmode=verify-full connect_timeout=10")
}

fn render_settings(credentials: &FollowerCredentials) -> String {
    let line =
        |(name, value): (&String, &String)| format!("{name} = '{}'\n", value.replace('\\', "\\\\").replace('\'', "''"));
    format!("# The settings in the cluster's spec.\n{}", credentials.settings.iter().map(line).collect::<String>())
}

fn render_script(template: &str, credentials: &FollowerCredentials) -> String {
    template
        .replace("@MAJOR@", &credentials.postgres.to_string())
        .replace("@SLOT@", &shell_word(&credentials.slot()))
        .replace("@CONNINFO@", &shell_word(&conninfo(credentials)))
}
