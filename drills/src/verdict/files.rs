//! A report's directory.

use super::record::{FORMAT, Report};
use super::{html, junit, markdown};
use crate::{sudo, text_file};
use pgstead_types::Bytes;
use serde::Deserialize;
use std::fs;
use std::path::{Path, PathBuf};

const JSON: &str = "drill.json";
/// A drill takes up to 50 kB.
const JSON_MAX: Bytes = Bytes(16 << 20);

/// Each file is replaced whole, so a runner that is killed leaves a readable report.
pub fn write(report: &Report, directory: &Path) -> Result<(), String> {
    let json = serde_json::to_string_pretty(report).expect("a report is plain JSON");
    let files = [
        (JSON, json),
        ("junit.xml", junit::xml(report)),
        ("summary.md", markdown::summary(report)),
        ("report.html", html::page(report)),
    ];
    files.iter().try_for_each(|(name, text)| write_one(directory, name, text))
}

pub fn write_one(directory: &Path, name: &str, text: &str) -> Result<(), String> {
    let partial = directory.join(format!(".{name}.new"));
    let written = sudo::ensure_directory(directory).and_then(|()| fs::write(&partial, text)).and_then(|()| {
        sudo::hand_over(&partial);
        fs::rename(&partial, directory.join(name))
    });
    written.map_err(|error| {
        format!("cannot write the report into {}: {error}; give another --report", directory.display())
    })
}

/// Where the nodes' logs of a drill go.
pub fn logs(directory: &Path, drill: &str) -> PathBuf {
    directory.join(format!("logs-{drill}"))
}

pub fn read(path: &Path) -> Result<Report, String> {
    #[derive(Deserialize)]
    struct Head {
        format: u32,
    }
    let path = if path.is_dir() { path.join(JSON) } else { path.to_path_buf() };
    let bad = |why: String| format!("the report {} cannot be read: {why}", path.display());
    let foreign =
        |error: serde_json::Error| bad(format!("{error}; expected the {JSON} of `pgstead drill run --report`"));
    let text = text_file::read(&path, JSON_MAX).map_err(bad)?;
    match serde_json::from_str(&text).map_err(foreign)? {
        Head { format: FORMAT } => serde_json::from_str(&text).map_err(foreign),
        Head { format } => Err(bad(format!("it has format {format}, and this build reads {FORMAT}; upgrade pgstead"))),
    }
}
