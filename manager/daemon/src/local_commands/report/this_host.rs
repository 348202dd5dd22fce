//! The part of a report that comes from this host's files and journal. It needs no daemon, and opens no file that has secrets.

use super::archive::Archive;
use super::redact;
use crate::history::server_log;
use crate::host::command;
use crate::host::files::Layout;
use pgstead_api::history::messages::{LINES_MAX, LogPart};
use std::cmp::Reverse;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

const LOG_BYTES_MAX: u64 = 512 << 10;
const MEMBERS_MAX: usize = 20;

pub fn versions() -> String {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    let (version, kernel) = (env!("CARGO_PKG_VERSION"), read("/proc/version"));
    format!("pgstead {version} on {}\n{kernel}{}", std::env::consts::ARCH, read("/etc/os-release"))
}

pub async fn collect(archive: &mut Archive, config: &Path) {
    let text = match std::fs::read_to_string(config) {
        Ok(text) => text,
        Err(error) => {
            let why =
                format!("cannot read {} ({error}); run the command as root on each affected host", config.display());
            return archive.lacks("the logs of daemons, gateways and guards", &why);
        }
    };
    // A comment may hold anything.
    let keys: Vec<&str> = text.lines().map(|line| line.split('#').next().unwrap_or_default()).collect();
    archive.add_text("host/node.toml", &keys.join("\n"));
    match command::daemon_journal().await {
        Ok(lines) if !lines.is_empty() => archive.add_text("host/daemon.log", &lines),
        Ok(_) => {
            archive.lacks("host/daemon.log", &"the journal has no lines of the unit pgstead that this user may read")
        }
        Err(error) => archive.lacks("host/daemon.log", &format!("journalctl has failed: {error}")),
    }
    // A wrong key may be the reason why the daemon is down, so only this one is read.
    let table = text.parse::<toml::Table>().unwrap_or_default();
    let Some(data_dir) = table.get("data_dir").and_then(toml::Value::as_str) else {
        return archive
            .lacks("the logs of this host's gateway and members", &"node.toml is not valid TOML, or has no data_dir");
    };
    let layout = Layout::new(Path::new(data_dir));
    add_end_of(archive, "host/gateway.log", &layout.gateway().join("gateway.log"));
    let mut members: Vec<PathBuf> = match std::fs::read_dir(layout.run()) {
        Ok(entries) => entries.flatten().map(|entry| entry.path()).filter(|path| path.is_dir()).collect(),
        // An edge has no members.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => return archive.lacks("the logs of this host's members", &error),
    };
    members.sort_by_cached_key(|member| Reverse(member.metadata().and_then(|found| found.modified()).ok()));
    if members.len() > MEMBERS_MAX {
        archive
            .lacks("the logs of further members of this host", &format!("it has the {MEMBERS_MAX} that changed last"));
    }
    for member in members.iter().take(MEMBERS_MAX) {
        let folder = format!("host/members/{}", member.file_name().unwrap_or_default().to_string_lossy());
        add_end_of(archive, &format!("{folder}/guard.log"), &member.join("guard.log"));
        let file = format!("{folder}/postgres.log");
        match server_log::read(member, LogPart::Last { count: LINES_MAX, since: None }) {
            Ok(page) => {
                let lines: Vec<_> =
                    page.lines.iter().map(|line| (line.severity.as_deref(), line.text.as_str())).collect();
                archive.add_text(&file, &redact::server_log(&lines));
            }
            Err(error) => archive.lacks(&file, &error),
        }
    }
}

fn add_end_of(archive: &mut Archive, file: &str, log: &Path) {
    match last_lines(log) {
        Ok(lines) => archive.add_text(file, &lines),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => archive.lacks(file, &error),
    }
}

fn last_lines(log: &Path) -> io::Result<String> {
    // Postgres' user could put a link to the node's key in the place of a member's log.
    let mut file = pgstead_nofollow::open(log)?;
    let start = file.metadata()?.len().saturating_sub(LOG_BYTES_MAX);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(LOG_BYTES_MAX).read_to_end(&mut bytes)?;
    // The rest of a line could begin behind the word by which its secret is recognised.
    let first =
        if start == 0 { 0 } else { bytes.iter().position(|byte| *byte == b'\n').map_or(bytes.len(), |at| at + 1) };
    Ok(String::from_utf8_lossy(&bytes[first..]).into_owned())
}
