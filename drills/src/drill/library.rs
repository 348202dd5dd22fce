//! The drills that come with pgstead, and the way from a name or a path to a drill's text.

use crate::text_file;
use pgstead_types::Bytes;
use std::path::Path;

const FILE_MAX: Bytes = Bytes(64 << 10);

macro_rules! library {
    ($($name:literal),*) => { &[$(($name, include_str!(concat!("../../library/", $name, ".toml")))),*] };
}

pub const LIBRARY: &[(&str, &str)] = library!(
    "postmaster-killed",
    "host-lost",
    "host-frozen",
    "host-cut-off",
    "host-cut-one-way",
    "slow-disk",
    "full-disk",
    "control-plane-lost",
    "zone-lost",
    "region-lost",
    "site-lost",
    "line-cut",
    "region-flapping",
    "bad-lines",
    "bad-lines-two-sites",
    "address-moves",
    "rolling-restart",
    "ten-switchovers",
    "import",
    "repository-lost",
    "restore-to-moment",
    "major-upgrade",
    "leader-wal-damaged",
    "standby-wal-damaged",
    "host-restored",
    "disk-hung",
    "disk-crawling",
    "logins-refused",
    "postmaster-stopping",
    "catalog-locked",
    "replay-blocked",
    "replay-behind"
);

/// The drill's name and its text.
pub fn find(asked: &str) -> Result<(String, String), String> {
    if let Some((name, text)) = LIBRARY.iter().find(|(name, _)| *name == asked) {
        return Ok((name.to_string(), text.to_string()));
    }
    let path = Path::new(asked);
    let name = path.file_stem().filter(|_| path.exists());
    let name = name.ok_or("there is no such drill or file; `pgstead drill list` shows the library")?;
    Ok((name.to_string_lossy().into_owned(), text_file::read(path, FILE_MAX)?))
}
