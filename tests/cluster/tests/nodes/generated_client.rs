//! Tests a Python client that is generated from the API's description against a real node.

use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::run;
use std::path::PathBuf;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_generated_python_client_tours_the_api() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let checkout = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let python = checkout.join("target/python/bin/python");
    let in_checkout = |path: &str| checkout.join(path).display().to_string();
    let in_bed = |name: &str| bed.folder().join(name).display().to_string();
    // Turn off the generator's default hooks, which only format the generated code.
    std::fs::write(in_bed("generator.json"), r#"{"post_hooks": []}"#)?;
    std::fs::write(in_bed("openapi.json"), pgstead_api::openapi::TEXT)?;
    let (description, config, package) = (in_bed("openapi.json"), in_bed("generator.json"), in_bed("generated"));
    let generate = ["-m", "openapi_python_client", "generate", "--meta", "none", "--fail-on-warning"];
    let paths = ["--path", &description, "--config", &config, "--output-path", &package];
    let generated = run(&python, &[&generate[..], &paths].concat(), &[]).await.context("run scripts/setup.sh test")?;
    ensure!(generated.succeeded(), "{generated:?}");

    let (script, profile) = (in_checkout("tests/cluster/generated_client.py"), bed.profile().display().to_string());
    let used = run(&python, &[&script, &profile], &[("PYTHONPATH", &in_bed(""))]).await?;
    ensure!(used.succeeded(), "{used:?}");
    let spec = bed.client()?.cluster("shop").await?.spec;
    ensure!(spec.setting("work_mem") == Some("8MB"), "{spec:?}");
    Ok(())
}
