//! Tests a drill across three regions, with the longest round trip that the default settings support.

use super::{ANY_SPEED, commits_take_at_least, has_root, measured};
use crate::support::Bed;
use anyhow::{Error, ensure};

const DRILL: &str = "hosts = ['a/z', 'b/z', 'c/z']\ncluster.survive = 'region'\n[[line]]\nrtt = '300ms'\n\
                     [[fault]]\ndo = 'kill-host'\non = 'leader'";

#[tokio::test]
async fn regions_300_ms_apart_found_a_cluster_and_survive_the_loss_of_its_leader() -> anyhow::Result<()> {
    if !has_root()? {
        return Ok(());
    }
    let bed = Bed::empty().await?;
    bed.drill(&format!("{} {ANY_SPEED}", bed.drill_file(DRILL)?), &[], 0).await?;
    let verdict = bed.verdict()?;
    ensure!(commits_take_at_least(&verdict, 300), "the lines had no delay: {verdict}");
    ensure!(measured(&verdict, "leader_changes") >= Some(1) && measured(&verdict, "rows_lost") == Some(0), "{verdict}");
    ensure!(verdict["findings"]["no_quorum"].is_null(), "{}", verdict["findings"]);
    bed.has_nothing_left().map_err(Error::msg)
}
