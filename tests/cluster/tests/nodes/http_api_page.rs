//! The examples in docs/reference/http-api.md work against a real node, and print what the page shows.

use crate::support::Bed;
use anyhow::ensure;
use pgstead_cluster_tests::run;
use std::path::Path;

/// Splits the page's `console` blocks into one shell script and its expected output. A command starts with `$ `, and continues after a
/// line that ends with a backslash.
fn script_and_output(page: &str) -> (String, String) {
    let (mut script, mut output) = (String::new(), String::new());
    let blocks = page.split("```").filter_map(|piece| piece.strip_prefix("console\n"));
    for line in blocks.flat_map(|block| block.split_inclusive('\n')) {
        match line.strip_prefix("$ ") {
            Some(command) => script.push_str(command),
            None if script.ends_with("\\\n") => script.push_str(line),
            None => output.push_str(line),
        }
    }
    (script, output)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_examples_print_what_the_page_shows() -> anyhow::Result<()> {
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/http-api.md");
    let (script, expected) = script_and_output(&std::fs::read_to_string(page)?);
    ensure!(!expected.is_empty(), "the page has no examples");

    let bed = Bed::start(1).await?;
    let directory = tempfile::tempdir()?;
    let (directory_path, profile) = (directory.path().display().to_string(), bed.profile().display().to_string());
    let script = format!("set -euo pipefail\ncd \"$EXAMPLES_DIR\"\n{script}");
    // curl must not send loopback requests to a proxy that the environment names.
    let env = [("EXAMPLES_DIR", directory_path.as_str()), ("PGSTEAD_PROFILE", profile.as_str()), ("no_proxy", "*")];
    let printed = run(Path::new("bash"), &["-c", &script], &env).await?.output()?;
    ensure!(printed == expected, "the examples printed:\n{printed}\nThe page shows:\n{expected}");
    Ok(())
}
