//! Tests a host that lacks an extension which a cluster uses. The host gets no member, and a finding says why, until the extension is
//! installed.

use crate::scaling::members_are;
use crate::support::{Bed, LATER, packaged_postgres, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Setup, packaged_bin, run};
use pgstead_types::spec::ClusterSpec;
use std::fs;
use std::path::{Path, PathBuf};

/// The files of the extension hstore in a copy of the Postgres installation.
pub struct Package {
    control: PathBuf,
    pub library: PathBuf,
}

/// Copies Debian's Postgres into a directory. Unlike a pinned build, it finds its files relative to its programs.
pub async fn install_into(folder: &Path) -> anyhow::Result<(PathBuf, Package)> {
    let bin = packaged_bin()?;
    let asked = run(&bin.join("pg_config"), &["--sharedir", "--pkglibdir"], &[]).await?.output()?;
    let mut places = asked.lines().map(PathBuf::from);
    let (share, library) = (places.next().context("its shared files")?, places.next().context("its libraries")?);
    for from in [&bin, &share, &library] {
        let to = folder.join(from.strip_prefix("/")?);
        fs::create_dir_all(&to)?;
        let (from, to) = (format!("{}/.", from.display()), to.display().to_string());
        run(Path::new("cp"), &["-a", &from, &to], &[]).await?.output()?;
    }
    let there = |path: &Path| Ok::<_, anyhow::Error>(folder.join(path.strip_prefix("/")?));
    let package = Package {
        control: there(&share.join("extension/hstore.control"))?,
        library: there(&library.join("hstore.so"))?,
    };
    Ok((there(&bin)?, package))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_member_is_not_replaced_on_a_host_that_lacks_an_extension_before_it_is_installed() -> anyhow::Result<()>
{
    let setup = Setup { nodes: 4, config: packaged_postgres()?, ..Setup::default() };
    let mut bed = Bed::prepared(setup.with_short_waits()).await?;
    let (bin, package) = install_into(&bed.node(4).folder.join("installed")).await?;
    let hidden = |path: &Path| path.with_extension("hidden");
    for path in [&package.control, &package.library] {
        fs::rename(path, hidden(path))?;
    }
    bed.node(4).use_postgres(&bin)?;
    bed.found().await?;
    for number in 2..=4 {
        bed.join(number).await?;
    }
    bed.wait_reachable(4).await?;
    bed.pgstead(&["node", "cordon", "n4"]).await?.output()?;
    bed.create_cluster(&ClusterSpec::named("app")).await?;
    let owner = session(&bed.read_write("app").await?).await?;
    owner.batch_execute("CREATE EXTENSION hstore; CREATE TABLE kept AS SELECT hstore('a', 'b') AS pair").await?;
    bed.pgstead(&["node", "uncordon", "n4"]).await?.output()?;
    let known = async || {
        let said = bed.pgstead(&["placement", "explain", "app"]).await.and_then(|said| said.output());
        let said = said.map_err(|error| format!("{error:#}"))?;
        if said.contains("extension hstore") { Ok(()) } else { Err(said) }
    };
    bed.wait_for("the host is known to lack the extension", LATER, known).await?;

    bed.pgstead(&["cluster", "update", "app", "--replace-after", "10s"]).await?.output()?;
    let lost = *bed.standbys("app").await?.first().context("a standby")?;
    let member = bed.member_on("app", lost).await?;
    bed.kill_node(lost)?;
    // Wait until the finding says that the only spare host lacks the extension. If that host is unreachable for a moment, the finding gives
    // that as the reason why the lost member is not replaced.
    let told = async || match bed.finding("app", "member_not_replaced").await {
        Ok(told) if told.contains("without the required software") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("it is told what the last host lacks", LATER, told).await?;
    for path in [&package.control, &package.library] {
        fs::rename(hidden(path), path)?;
    }
    let client = bed.client()?;
    let replaced = async || {
        let members = client.cluster_members("app").await.map_err(|error| error.to_string())?;
        if members.iter().all(|held| held.id != member.id) { Ok(()) } else { Err(format!("{members:?}")) }
    };
    bed.wait_for("the lost member is replaced", LATER, replaced).await?;
    let after = members_are(&bed, 3).await?;
    ensure!(after.members.iter().any(|member| member.node.name == "n4"), "{:?}", after.members);
    Ok(())
}
