//! Code that root runs in directories of Postgres' user does its file work through `pgstead-nofollow`.

use pgstead_tidy::{assert_none, code_lines, files_ending, read};

/// The code that reaches into members' volumes and run directories.
const COVERED: &[&str] = &[
    "replication/src/",
    "backups/src/base/",
    "backups/src/base_format/",
    "backups/src/merge_wal.rs",
    "backups/src/restore/",
    "backups/src/wal/",
    "manager/daemon/src/backups/",
    "manager/daemon/src/member/",
    "manager/daemon/src/member_state/",
    "manager/daemon/src/admin_requests/",
    "manager/daemon/src/chores/",
];
const EXEMPT: &[&str] = &[
    // The guard runs as Postgres' user.
    "replication/src/guard/log.rs",
    "replication/src/guard/server.rs",
    "replication/src/guard/tree.rs",
    // This writes to a tmpfs of its own, and opens a member's directories through `pgstead_nofollow`.
    "replication/src/container/root_directory.rs",
    // A guest prepares its own system before Postgres runs, and the host boots it from files of root's.
    "replication/src/vm/guest/console.rs",
    "replication/src/vm/guest/devices.rs",
    "replication/src/vm/guest/network.rs",
    "replication/src/vm/host/boot_files.rs",
    "replication/src/vm/host/monitor.rs",
    // These use only the kernel's files, Postgres' programs, or the daemon's own directory.
    "replication/src/cgroup.rs",
    "replication/src/instance/observe/huge_pages.rs",
    "manager/daemon/src/member/killpoint.rs",
    "manager/daemon/src/member_state/durable_notes.rs",
    "manager/daemon/src/member/checks/postgres_versions.rs",
];
/// Each of these resolves a path in the kernel, which follows links.
const BANNED: &[&str] = &[
    "std::fs",
    "std::{fs",
    "tokio::fs",
    "File::open",
    "File::create",
    "File::options",
    "OpenOptions",
    "DirBuilder",
    "lchown",
    "::chown",
    " chown(",
    "rustix::fs::open",
    "rustix::fs::rename",
    "rustix::fs::stat",
    ".exists()",
    ".try_exists()",
    ".canonicalize()",
    ".host_path(",
];

fn offences(text: &str) -> Vec<(usize, &'static str)> {
    let product = text.split("#[cfg(test)]\nmod tests").next().unwrap_or_default();
    let lines = code_lines(product).filter(|(_, line)| !line.contains("\"/proc/"));
    lines.filter_map(|(number, line)| Some((number, *BANNED.iter().find(|banned| line.contains(**banned))?))).collect()
}

#[test]
fn root_follows_no_link_in_directories_of_postgres() {
    let mut faults = Vec::new();
    for path in files_ending(".rs") {
        let file = path.to_string_lossy();
        let is_test = file.contains("/tests/") || file.ends_with("tests.rs");
        if is_test || EXEMPT.contains(&&*file) || !COVERED.iter().any(|covered| file.starts_with(covered)) {
            continue;
        }
        for (line, banned) in offences(&read(&path).unwrap_or_default()) {
            faults.push(format!("{file}:{line} has `{banned}`; use pgstead_nofollow"));
        }
    }
    assert_none("file operations that follow links", &faults);
}

#[test]
fn product_code_is_checked_and_comments_and_tests_are_not() {
    let text = "// std::fs\nstd::fs::read(pid_file);\nstd::fs::read(\"/proc/meminfo\");\n#[cfg(test)]\nmod tests {\nuse std::fs;";
    assert_eq!(offences(text), [(2, "std::fs")]);
}
