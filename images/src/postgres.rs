//! Finds the directories of an image that hold Postgres' server programs. It runs none of them.

use crate::in_root::Root;
use rustix::fs::Mode;
use std::cmp::Reverse;
use std::path::{Path, PathBuf};

const SERVER: &str = "postgres";
const INITDB: &str = "initdb";

/// A hostile image could have millions of candidates.
const CANDIDATES_MAX: usize = 64;

/// The directories that hold both `postgres` and `initdb`, as seen inside the root and without links.
///
/// Directories on the image's `PATH` come first. The usual places of Debian's packages, the PGDG RPMs and source builds follow, the
/// newest major version first.
pub fn postgres_directories(root: &Path, env: &[(String, String)]) -> Vec<PathBuf> {
    let Ok(root) = Root::open(root) else { return Vec::new() };
    let path = env.iter().rfind(|(name, _)| name == "PATH").map_or("", |(_, value)| value);
    let on_path = path.split(':').filter(|entry| entry.starts_with('/')).take(CANDIDATES_MAX).map(PathBuf::from);
    let candidates = on_path
        .chain(list_versions(&root, "/usr/lib/postgresql", ""))
        .chain(list_versions(&root, "/usr", "pgsql-"))
        .chain(["/usr/local/pgsql/bin", "/usr/local/bin"].map(PathBuf::from));
    let mut directories = Vec::new();
    for directory in candidates.filter_map(|candidate| find_installation(&root, &candidate)) {
        if !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    directories
}

/// `<parent>/<prefix>*/bin`, the highest version first.
fn list_versions(root: &Root, parent: &str, prefix: &str) -> Vec<PathBuf> {
    let mut names = root.list(Path::new(parent)).unwrap_or_default();
    names.retain(|name| name.starts_with(prefix));
    names.sort_by_cached_key(|name| {
        Reverse(name[prefix.len()..].split('.').next().and_then(|major| major.parse::<u32>().ok()))
    });
    names.iter().take(CANDIDATES_MAX).map(|name| Path::new(parent).join(name).join("bin")).collect()
}

fn find_installation(root: &Root, candidate: &Path) -> Option<PathBuf> {
    let find_server =
        |directory: &Path| find_program(root, directory, INITDB).and(find_program(root, directory, SERVER));
    let server = find_server(candidate)?;
    // A directory of links may offer only some programs. The server's real directory has them all.
    match server.parent() {
        Some(real) if find_server(real).is_some() => Some(real.to_path_buf()),
        _ => root.resolve(candidate).ok(),
    }
}

fn find_program(root: &Root, directory: &Path, program: &str) -> Option<PathBuf> {
    let (file, mode) = root.find_file(&directory.join(program)).ok()?;
    // Debian's pg_wrapper is a Perl script that picks a version from the configuration in /etc.
    (mode.contains(Mode::XUSR) && !file.ends_with("pg_wrapper")).then_some(file)
}
