//! Tests new standbys that are built from a backup repository instead of a copy of the leader.

use crate::support::{Bed, LATER};

pub(super) async fn resize(bed: &Bed, members: usize) -> anyhow::Result<()> {
    bed.run_command(&format!("cluster update app --members {members}")).await?;
    let has_them = async || match bed.wait_healthy("app", LATER).await.map(|view| view.members.len()) {
        Ok(found) if found == members => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for(&format!("app has {members} members"), LATER, has_them).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_standby_from_the_repository_can_lead_and_without_the_repository_the_leader_is_copied() -> anyhow::Result<()>
{
    let bed = Bed::with_backups(3, "", "").await?;
    bed.expect_refusal("cluster update app --build-from far", "one of its repositories").await?;
    bed.run_command("cluster update app --build-from near").await?;
    let writers = bed.writers().await?;
    let replace_a_standby = async || {
        resize(&bed, 2).await?;
        let new = 6 - bed.leader_node("app").await? - bed.standbys("app").await?[0];
        resize(&bed, 3).await.map(|()| new)
    };
    let built = replace_a_standby().await?;
    bed.has_logged(built, "is built from the repository")?;
    bed.lead_from(built).await?;
    bed.insert(1).await?;
    bed.wait_protected("app").await?;
    bed.restores("", "1").await?;

    std::fs::rename(bed.folder().join("near"), bed.folder().join("away"))?;
    bed.has_logged(replace_a_standby().await?, "is copied from the leader instead")?;
    bed.nothing_is_lost(writers).await.map(drop)
}
