//! The steps that the tests of imports share. The cluster is always `app`.

use crate::support::{Bed, LATER, LOAD, SOON};
use anyhow::{bail, ensure};
use pgstead_api::view::{ClusterView, Health};
use pgstead_cluster_tests::fixtures::{Contents, awkward};
use pgstead_cluster_tests::{ForeignPostgres, Target, Writers, check};
use pgstead_types::{Lsn, Tick};
use tokio_postgres::Client;

pub async fn bed(nodes: usize) -> anyhow::Result<Bed> {
    Bed::start(nodes).await
}

pub async fn run(bed: &Bed, line: &str) -> anyhow::Result<String> {
    match bed.pgstead(&line.split_whitespace().collect::<Vec<_>>()).await?.output() {
        Ok(output) => Ok(output),
        Err(why) => bail!("{line}: {why}\n{}", bed.describe().await),
    }
}

/// The command must be refused with all of these texts, and without the source's password.
pub async fn refused(bed: &Bed, line: &str, texts: &[&str]) -> anyhow::Result<()> {
    let said = bed.pgstead(&line.split_whitespace().collect::<Vec<_>>()).await?;
    let all = format!("{} {}", said.stdout, said.stderr).split_whitespace().collect::<Vec<_>>().join(" ");
    ensure!(
        said.code == Some(4) && texts.iter().all(|text| all.contains(text)),
        "{line}: expected {texts:?} in {said:?}"
    );
    ensure!(!all.contains(ForeignPostgres::PASSWORD), "{all}");
    Ok(())
}

pub async fn wait_until(bed: &Bed, what: &str, holds: impl Fn(&ClusterView) -> bool) -> anyhow::Result<ClusterView> {
    let client = bed.client()?;
    let look = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        if holds(&view) { Ok(view) } else { Err(view.why) }
    };
    bed.wait_for(what, LATER, look).await
}

pub async fn fill(source: &ForeignPostgres) -> anyhow::Result<()> {
    let owner = source.target("app", "app").connect().await?;
    owner.batch_execute(awkward::OBJECTS).await?;
    owner.batch_execute(awkward::PHYSICAL_ONLY).await?;
    source.sql("app", awkward::ROLES).await.map(drop)
}

/// The import adds the role `postgres`.
pub async fn contents(superuser: &Client) -> anyhow::Result<Contents> {
    Ok(Contents::read(superuser).await?.without_writers().without("role postgres"))
}

pub async fn import(bed: &Bed, source: &ForeignPostgres, uri: &str, options: &str) -> anyhow::Result<()> {
    let file = source.address_file(uri)?;
    run(bed, &format!("cluster import app --from-file {file} --allow-superuser admin {options}")).await.map(drop)
}

/// The superuser's URI with the hosts of both servers.
pub fn uri_of_both(first: &ForeignPostgres, second: &ForeignPostgres) -> String {
    first.uri("app").replace("/app", &format!(",{}:{}/app", second.host(), second.port()))
}

/// Starts clients that use the string of `--with-source`.
pub async fn writers(bed: &Bed) -> anyhow::Result<Writers> {
    let url = run(bed, "cluster connection app --with-source").await?;
    let ca = run(bed, "cluster connection app --with-source --ca").await?;
    let writers =
        Writers::start(&Target::from_url(url.trim(), &ca)?.with_password(ForeignPostgres::PASSWORD), LOAD).await?;
    writers.all_write_again(Tick::now(), SOON).await?;
    Ok(writers)
}

/// Waits until every member has replayed the source's present WAL.
pub async fn caught_up(bed: &Bed, source: &ForeignPostgres) -> anyhow::Result<()> {
    let end: Lsn = source.sql("app", "SELECT pg_current_wal_flush_lsn()").await?.parse().map_err(anyhow::Error::msg)?;
    let client = bed.client()?;
    let has_all = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let mut replayed = view.members.iter().map(|member| member.observed.as_ref()?.replayed_lsn);
        if view.health == Health::Healthy && replayed.all(|lsn| lsn >= Some(end)) { Ok(()) } else { Err(view.why) }
    };
    bed.wait_for(&format!("app has replayed {end}"), SOON, has_all).await
}

/// On a busy machine a stream can break for a moment, and the request is then rightly refused.
pub async fn request_promotion(bed: &Bed) -> anyhow::Result<()> {
    let client = bed.client()?;
    let request = async || client.promote_cluster("app", Default::default()).await.map_err(|error| error.to_string());
    bed.wait_for("the promotion is accepted", SOON, request).await.map(drop)
}

pub async fn source_says(bed: &Bed, source: &ForeignPostgres, query: &str, wanted: &str) -> anyhow::Result<()> {
    let ask = async || match source.sql("postgres", query).await {
        Ok(found) if found == wanted => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("{query} gives {wanted:?}"), SOON, ask).await
}

/// Checks that the clients write to the promoted cluster, which has every acknowledged row. Returns its other contents.
pub async fn kept_everything(bed: &Bed, writers: Writers) -> anyhow::Result<Contents> {
    bed.leader_node("app").await?;
    writers.all_write_again(Tick::now(), LATER).await?;
    bed.wait_healthy("app", LATER).await?;
    let target = bed.read_write("app").await?.with_password(ForeignPostgres::PASSWORD);
    let checked = check(&target, &writers.stop().await.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    contents(&bed.superuser("app", "app").await?).await
}
