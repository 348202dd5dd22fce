//! Plays a short course of the random operator, and holds its vocabulary to the API. The operator is in tests/cluster/random_operator.

use crate::support::with_own_network;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{pgstead_binary, run};
use std::collections::BTreeSet;
use std::path::PathBuf;

const VOCABULARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/random_operator/commands.txt");
const SHORT_COURSE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/random_operator/short.txt");

#[test]
fn a_short_course_heals_with_every_row_and_leaks_nothing() -> anyhow::Result<()> {
    // The operator enters its own namespaces.
    with_own_network(
        || Ok(()),
        async |()| {
            let checkout = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
            let program = checkout.join("tests/cluster/random_operator/main.py").display().to_string();
            let binary = pgstead_binary()?.display().to_string();
            let python = checkout.join("target/python/bin/python");
            let said = run(&python, &["-B", &program, "--replay", SHORT_COURSE], &[("PGSTEAD_BIN", &binary)]).await;
            let said = said.context("run scripts/setup.sh test")?;
            ensure!(said.succeeded(), "{}{}", said.stdout, said.stderr);
            ensure!(said.stdout.contains("advised: "), "no advice was followed: {}", said.stdout);
            Ok(())
        },
    )
}

mod quick {
    use super::*;

    #[test]
    fn every_route_that_changes_something_is_in_the_vocabulary() {
        let vocabulary = std::fs::read_to_string(VOCABULARY).unwrap();
        let headings = vocabulary.lines().filter_map(|line| line.strip_prefix('[')?.strip_suffix(']'));
        let named: BTreeSet<String> = headings
            .flat_map(|heading| heading.split(", "))
            .filter(|name| *name != "faults")
            .map(|name| name.replace(" C", " /v1/clusters/{cluster}"))
            .collect();
        let text = |route: &pgstead_api::Route| format!("{} {}", route.method, route.path);
        let changing = pgstead_api::ROUTES.iter().filter(|route| route.changes());
        let missing: Vec<String> = changing.map(text).filter(|route| !named.contains(route)).collect();
        assert!(
            missing.is_empty(),
            "add a command for each of these to tests/cluster/random_operator/commands.txt: {missing:#?}"
        );
        let all: BTreeSet<String> = pgstead_api::ROUTES.iter().map(text).collect();
        assert!(named.is_subset(&all), "the API lacks {:#?}", named.difference(&all));
    }
}
