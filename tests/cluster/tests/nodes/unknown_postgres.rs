//! A host with a major version of Postgres that is newer than this build. pgstead says so, and never chooses it.

use crate::support::{Bed, SOON};
use pgstead_cluster_tests::{Setup, postgres_bin};
use pgstead_types::majors;
use std::os::unix::fs::PermissionsExt;

#[tokio::test]
async fn an_unknown_version_is_named_and_no_cluster_gets_it() -> anyhow::Result<()> {
    let setup = Setup { nodes: 1, config: format!("postgres_bin = [{:?}]", postgres_bin()?), ..Setup::default() };
    let (mut bed, unknown) = (Bed::prepared(setup).await?, majors::NEWEST + 1);
    let (bin, config) = (bed.folder().join("newer"), bed.node(1).config());
    std::fs::create_dir(&bin)?;
    std::fs::write(bin.join("postgres"), format!("#!/bin/sh\necho 'postgres (PostgreSQL) {unknown}.1'\n"))?;
    std::fs::set_permissions(bin.join("postgres"), std::fs::Permissions::from_mode(0o755))?;
    let text = std::fs::read_to_string(&config)?.replace("postgres_bin = [", &format!("postgres_bin = [{bin:?}, "));
    std::fs::write(&config, text)?;
    bed.found().await?;

    let why = format!("does not know Postgres {unknown}");
    let is_named = async || match bed.run_command("findings --output json").await {
        Ok(said) if said.contains(&why) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("a finding names the version", SOON, is_named).await?;
    bed.expect_refusal(&format!("cluster create app --members 1 --postgres {unknown}"), &why).await?;
    bed.run_command("cluster create app --members 1").await?;
    assert!(majors::KNOWN.contains(&bed.client()?.cluster("app").await?.postgres_major));
    bed.expect_refusal(&format!("cluster upgrade app --to {unknown} --yes"), &why).await
}
