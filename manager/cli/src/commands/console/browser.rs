//! Opens a link in the user's browser.

use std::io::Write;
use std::process::Stdio;
use tempfile::NamedTempFile;

/// Every user of a host can read a program's arguments, so the browser gets a private file that leads to the link. The file is deleted when
/// the result is dropped. `None` if there is no browser to open; the link is printed in any case.
#[expect(clippy::disallowed_methods, reason = "the operator's commands run only this and psql")]
pub(super) fn open(link: &str) -> Option<NamedTempFile> {
    // Without a desktop, xdg-open would start a text browser in this terminal.
    ["DISPLAY", "WAYLAND_DISPLAY"].into_iter().find_map(std::env::var_os)?;
    let mut page = tempfile::Builder::new().prefix("pgstead-console-").suffix(".html").tempfile().ok()?;
    write!(page, r#"<!doctype html><title>pgstead</title><meta http-equiv="refresh" content="0; url={link}">"#).ok()?;
    let mut command = tokio::process::Command::new("xdg-open");
    // In a group of its own, the browser outlives Ctrl-C.
    command.arg(page.path()).process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
    command.spawn().ok().map(|_| page)
}
