//! Finds a hook's file, and refuses it if another user could replace it. The daemon usually runs as root, and so does the hook.

use std::fs::Metadata;
use std::io::{ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Linux has the same limit.
const LINKS_MAX: usize = 40;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum HookFile {
    Absent,
    /// `version` changes with each write, `touch` and replacement.
    Usable {
        version: (u64, i64, i64),
    },
    Refused {
        why: String,
    },
}

impl HookFile {
    pub(super) fn is_usable(&self) -> bool {
        matches!(self, Self::Usable { .. })
    }
}

/// Looks at the file. It blocks while the file system does not answer.
pub(super) fn observe(path: &Path) -> HookFile {
    if path
        .symlink_metadata()
        .is_err_and(|error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory))
    {
        return HookFile::Absent;
    }
    let why = match walk(path, rustix::process::geteuid().as_raw()) {
        Ok(file) if !file.is_file() => "it is not a regular file".to_string(),
        Ok(file) if file.mode() & 0o100 == 0 => "it is not executable; run `chmod +x` on it".to_string(),
        Ok(file) => match fault_in_first_line(path) {
            Some(why) => why.to_string(),
            None => return HookFile::Usable { version: (file.ino(), file.ctime(), file.ctime_nsec()) },
        },
        Err(why) => why,
    };
    HookFile::Refused { why }
}

/// Editors on Windows leave these faults, and the kernel's error names neither.
fn fault_in_first_line(path: &Path) -> Option<&'static str> {
    let mut head = Vec::new();
    std::fs::File::open(path).ok()?.take(256).read_to_end(&mut head).ok()?;
    let line = head.split(|byte| *byte == b'\n').next()?;
    match line {
        [0xef, 0xbb, 0xbf, ..] | [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
            Some("it begins with a byte order mark; save it as UTF-8 without one")
        }
        [b'#', b'!', .., b'\r'] => Some("its lines end with CRLF; convert them to LF, for example with `dos2unix`"),
        _ => None,
    }
}

/// Resolves the path as the kernel does, and checks every directory and link on the way. Returns the metadata of its end.
fn walk(path: &Path, own_user: u32) -> Result<Metadata, String> {
    let reversed = |path: &Path| Vec::from_iter(path.components().rev().map(|part| part.as_os_str().to_owned()));
    let (mut rest, mut at, mut links, mut last) = (reversed(path), PathBuf::new(), 0, None);
    while let Some(part) = rest.pop() {
        // `at` has no link in it, so `..` is its parent. A root replaces it.
        let next = at.join(part);
        let unreadable = |error: std::io::Error| format!("{} cannot be read: {error}", next.display());
        let found = next.symlink_metadata().map_err(unreadable)?;
        check_owner(&next, &found, own_user)?;
        if found.is_symlink() {
            links += 1;
            if links > LINKS_MAX {
                return Err("it leads through too many symbolic links".to_string());
            }
            rest.extend(reversed(&next.read_link().map_err(unreadable)?));
        } else {
            (at, last) = (next, Some(found));
        }
    }
    last.ok_or_else(|| "its path is empty".to_string())
}

fn check_owner(path: &Path, found: &Metadata, own_user: u32) -> Result<(), String> {
    let path = path.display();
    if ![0, own_user].contains(&found.uid()) {
        return Err(format!("{path} belongs to user {}; expected root or the daemon's user", found.uid()));
    }
    // In a sticky directory such as /tmp, only an entry's owner can replace it. The mode of a link means nothing.
    let is_harmless = found.is_symlink() || (found.is_dir() && found.mode() & 0o1000 != 0);
    if found.mode() & 0o022 != 0 && !is_harmless {
        return Err(format!("other users can write to {path}; run `chmod go-w` on it"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::{Permissions, create_dir, set_permissions, write};
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    fn chmod(path: &Path, mode: u32) {
        set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    fn refusal(path: &Path) -> String {
        match observe(path) {
            HookFile::Refused { why } => why,
            other => panic!("{other:?}"),
        }
    }

    /// A directory with the usable hook `real/hook`.
    fn directory() -> (tempfile::TempDir, PathBuf) {
        let top = tempfile::tempdir().unwrap();
        let hook = top.path().join("real/hook");
        create_dir(top.path().join("real")).unwrap();
        write(&hook, "#!/bin/sh\n").unwrap();
        hook.ancestors().take(3).for_each(|path| chmod(path, 0o755));
        assert!(observe(&hook).is_usable());
        (top, hook)
    }

    #[test]
    fn a_file_or_directory_that_others_can_write_is_refused() {
        let (top, hook) = directory();
        assert_eq!(observe(&top.path().join("none/hook")), HookFile::Absent);
        for (path, mode) in hook.ancestors().zip([0o775, 0o757, 0o777]) {
            chmod(path, mode);
            assert!(refusal(&hook).starts_with(&format!("other users can write to {};", path.display())));
            chmod(path, 0o755);
        }
        assert!(refusal(&top.path().join("real")).contains("not a regular file"));
        chmod(&hook, 0o644);
        assert!(refusal(&hook).contains("not executable"));
    }

    #[test]
    fn a_script_from_a_windows_editor_is_refused_with_the_cause() {
        let (_top, hook) = directory();
        for (script, cause) in [("#!/bin/sh\r\ntrue\r\n", "CRLF"), ("\u{feff}#!/bin/sh\n", "byte order mark")] {
            write(&hook, script).unwrap();
            assert!(refusal(&hook).contains(cause), "{script:?}");
        }
    }

    #[test]
    fn a_link_is_followed_only_through_safe_directories() {
        let (top, _) = directory();
        let at = |name: &str| top.path().join(name);
        create_dir(at("between")).unwrap();
        chmod(&at("between"), 0o755);
        symlink("../real/hook", at("between/link")).unwrap();
        symlink(at("between/link"), at("hook")).unwrap();
        assert!(observe(&at("hook")).is_usable());
        chmod(&at("between"), 0o777);
        assert!(refusal(&at("hook")).contains("between"));
        symlink("circle", at("circle")).unwrap();
        assert!(refusal(&at("circle")).contains("too many"));
        symlink("none", at("broken")).unwrap();
        assert!(refusal(&at("broken")).contains("cannot be read"));
    }

    #[test]
    fn a_file_of_another_user_is_refused() {
        let (_top, hook) = directory();
        // Root gives the file away. Any other user pretends that the daemon runs as somebody else.
        if rustix::process::geteuid().is_root() {
            chown(&hook, Some(4711), None).unwrap();
        }
        assert!(walk(&hook, 4712).unwrap_err().contains("belongs to user"));
    }
}
