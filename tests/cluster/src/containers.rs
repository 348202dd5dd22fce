//! Gives each test node its own OS users for clusters in containers, and removes the processes and nftables tables of those users.
//! All nodes share one kernel, so two nodes with the same user ids would filter each other's connections.

use crate::command::run_blocking;
use crate::place::END_TIME;
use crate::processes::{all_processes, wait_until_gone};
use pgstead_types::spec::Runtime;
use rustix::process::{Signal, geteuid};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// The ids of all testbeds end below 1400000000, where those of `pgstead drill` begin.
const FIRST_UID: u32 = 1_000_000_000;
const UIDS_PER_NODE: u32 = 250;
/// A testbed with more nodes also uses the ids of its next ports.
const NODES_PER_PORT: u32 = 24;

/// The runtime that `PGSTEAD_TEST_RUNTIME` asks for all clusters: `container` or `vm`.
pub fn test_runtime() -> Option<Runtime> {
    serde_json::from_value(std::env::var("PGSTEAD_TEST_RUNTIME").ok()?.into()).ok()
}

/// The kernel of the tests' microVMs, and its modules.
///
/// # Panics
/// If they have not been fetched.
pub fn vm_kernel_and_modules() -> [PathBuf; 2] {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/vm-root").canonicalize();
    let root = root.expect("target/vm-root is missing; run `scripts/setup.sh vm`");
    ["vmlinux", "modules"].map(|name| root.join(name))
}

/// The part of `node.toml` with which a node runs microVMs.
pub fn vm_table() -> String {
    let [kernel, modules] = vm_kernel_and_modules();
    format!("[vm]\nkernel = {kernel:?}\nmodules = {modules:?}\n")
}

/// The user ids of one node. Its testbed has reserved `port`, so no other testbed has them.
pub(crate) fn uids_of_node(port: u16, number: usize) -> Range<u32> {
    let first = FIRST_UID + (u32::from(port) * NODES_PER_PORT + number as u32 - 1) * UIDS_PER_NODE;
    first..first + UIDS_PER_NODE
}

/// Kills the processes of a testbed's container users, and deletes the tables that filter those users.
pub(crate) fn clear_containers(port: u16, nodes: usize) {
    if !geteuid().is_root() {
        return;
    }
    let uids = uids_of_node(port, 1).start..uids_of_node(port, nodes.max(NODES_PER_PORT as usize)).end;
    let mut left = all_processes();
    left.retain(|process| uid_of(process.pid).is_some_and(|uid| uids.contains(&uid)) && process.signal(Signal::KILL));
    wait_until_gone(&left, END_TIME);
    // Without nftables no node has loaded a table.
    let Ok(listed) = run_blocking(Path::new("nft"), &["list", "ruleset", "inet"]) else { return };
    for table in tables_for(&listed.stdout, &uids) {
        let deleted = run_blocking(Path::new("nft"), &["delete", "table", "inet", table]);
        if let Err(error) = deleted.and_then(|said| said.output()) {
            eprintln!("the nftables table {table} is left: {error:#}");
        }
    }
}

fn uid_of(pid: i32) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().next()?.parse().ok()
}

/// A table is found by its users and not by its node's id, because a test may have removed that node's directory.
fn tables_for<'a>(ruleset: &'a str, uids: &Range<u32>) -> Vec<&'a str> {
    let has_user = |rules: &str| {
        rules.split(|c: char| !c.is_ascii_digit()).any(|number| number.parse().is_ok_and(|uid| uids.contains(&uid)))
    };
    let tables = ruleset.split("table inet ").filter_map(|table| table.split_once(' '));
    tables.filter(|(name, rules)| name.starts_with("pgstead_") && has_user(rules)).map(|(name, _)| name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pgsteads_tables_with_the_nodes_users_are_chosen() {
        let (ours, next) = (uids_of_node(20_000, 1), uids_of_node(20_000, 2));
        let table =
            |name, uid| format!("table inet {name} {{\n\tchain out {{\n\t\tmeta skuid {uid} reject\n\t}}\n}}\n");
        let ruleset =
            [table("pgstead_a", ours.end - 1), table("pgstead_b", next.start), table("firewall", ours.start)].concat();
        assert_eq!(tables_for(&ruleset, &ours), ["pgstead_a"]);
        assert!(uids_of_node(u16::MAX, 24).end < 1_400_000_000);
    }
}
