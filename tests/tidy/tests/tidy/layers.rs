//! Within a crate, imports go one way. Two files or folders that need each other hide a third one.

use pgstead_tidy::imports::{Imports, between_siblings, circle, of_crate};
use pgstead_tidy::{assert_none, files_ending, read};
use std::path::Path;

/// From the bottom. A module may use its own layer and those below.
const CORE: &[&[&str]] = &[
    &["quorum", "timeouts", "observed"],
    &["plan", "memory"],
    &["assessments"],
    &["situations", "placement"],
    &["rebalance", "decide"],
    &["agenda", "chores"],
];

const DAEMON: &[&[&str]] = &[
    &["error_chain", "panics", "printing", "stop_signal", "tasks", "pki"],
    &["host"],
    &["network", "member_state"],
    &["usage"],
    &[
        "lease",
        "storage",
        "io_limits",
        "audit",
        "backups",
        "gateway",
        "history",
        "mesh",
        "hooks",
        "server_logs",
        "webhooks",
        "openid",
    ],
    &["runtimes"],
    &["images"],
    &["controller", "member"],
    &["reporting"],
    &["admin_requests"],
    &["workers", "chores"],
    &["backend", "internal_routes"],
    &["node", "edge", "witness", "local_commands"],
];

fn imports_of(folder: &Path) -> Imports {
    of_crate(&|file| read(&folder.join("src").join(file)))
}

fn upward(imports: &Imports, layers: &[&[&str]]) -> Vec<String> {
    let layer =
        |module: &str| layers.iter().position(|names| names.iter().any(|name| module.split('/').next() == Some(name)));
    let mut faults = Vec::new();
    for (module, used) in imports.iter().filter(|(module, _)| !module.is_empty()) {
        match layer(module) {
            Some(own) => faults.extend(
                used.iter()
                    .filter(|other| layer(other).is_none_or(|other| other > own))
                    .map(|other| format!("{module} uses {other}")),
            ),
            None => faults.push(format!("{module} is in no layer")),
        }
    }
    faults
}

#[test]
fn no_import_goes_up_in_the_controller_or_the_daemon() {
    for (folder, layers) in [("manager/core", CORE), ("manager/daemon", DAEMON)] {
        assert_none(
            &format!("{folder}: move what both need into the lower layer"),
            &upward(&imports_of(folder.as_ref()), layers),
        );
    }
}

fn circles(imports: &Imports) -> Vec<String> {
    imports.keys().filter_map(|module| circle(imports, module)).map(|way| way.join(" -> ")).collect()
}

fn of_files(files: &[(&str, &str)]) -> Imports {
    of_crate(&|name| files.iter().find(|(file, _)| *file == name).map(|(_, text)| text.to_string()))
}

/// Every circle of files is also a circle among the siblings of some directory.
#[test]
fn no_files_or_folders_of_a_crate_use_each_other_in_a_circle() {
    let mut faults = Vec::new();
    for manifest in files_ending("/Cargo.toml") {
        let folder = manifest.parent().expect("a manifest is in a folder");
        // The simulation is one world whose parts all act on it, and whose events name each part.
        if folder != Path::new("tests/sim") {
            let found = circles(&between_siblings(&imports_of(folder)));
            faults.extend(found.iter().map(|way| format!("{}: {way}", folder.display())));
        }
    }
    assert_none("move what these files or folders share into a file below both", &faults);
}

#[test]
fn a_circle_of_folders_is_found_although_no_files_form_one() {
    let with = |pool: &str| {
        of_files(&[
            ("lib.rs", "mod network; mod storage;"),
            ("network/mod.rs", "mod peers; mod routes;"),
            ("network/peers.rs", "pub struct Peers;"),
            ("network/routes.rs", "use super::peers::Peers; use crate::storage::volume::Volume;"),
            ("storage/mod.rs", "mod pool; mod volume;"),
            ("storage/volume.rs", "pub struct Volume;"),
            ("storage/pool.rs", pool),
        ])
    };
    let imports = with("use crate::network::peers::Peers;");
    assert!(circles(&imports).is_empty());
    assert_eq!(
        circles(&between_siblings(&imports)),
        ["network/ -> storage/ -> network/", "storage/ -> network/ -> storage/"]
    );
    assert!(circles(&between_siblings(&with("use super::volume::Volume;"))).is_empty());
}

#[test]
fn a_circle_between_a_nested_folder_and_the_file_above_it_is_found() {
    let with = |apply: &str| {
        between_siblings(&of_files(&[
            ("lib.rs", "mod record;"),
            ("record/mod.rs", "mod state; pub struct Record(state::member::Member);"),
            ("record/state/mod.rs", "mod apply; mod member;"),
            ("record/state/member.rs", "pub struct Member; mod inline { use super::{Member}; }"),
            ("record/state/apply.rs", apply),
        ]))
    };
    assert_eq!(circle(&with("use crate::record::Record;"), "record"), Some(vec!["record", "record/state/", "record"]));
    assert!(circles(&with("use super::member::Member;")).is_empty());
}

#[test]
fn an_import_is_found_however_it_is_written() {
    let with = |low: &str| {
        let files = [
            ("lib.rs", "mod low; mod top; pub use top::Top;"),
            ("top/mod.rs", "pub struct Top(crate::low::Low);"),
            ("low.rs", low),
        ];
        of_files(&files)
    };
    for low in [
        "use crate::{top::{Top as Other}};",
        "use crate::Top;",
        "use super::top::*;",
        "use crate::top::{self}; struct Low { top: top::Top }",
        "fn low() { vec![crate::top::Top::new()]; }",
        "fn low() { use crate::top::{Top}; }",
        "mod inline { use super::super::top::Top; }",
    ] {
        assert_eq!(circle(&with(low), "low"), Some(vec!["low", "top", "low"]), "{low}");
        assert_eq!(circle(&between_siblings(&with(low)), "low"), Some(vec!["low", "top", "low"]), "{low}");
        assert_eq!(upward(&with(low), &[&["low"], &["top"]]), ["low uses top"], "{low}");
    }
    for low in ["#[cfg(test)] mod tests { use crate::Top; }", "/// crate::Top\nfn low(top: other::top::Top) {}"] {
        assert_eq!(circle(&with(low), "low"), None, "{low}");
    }
}
