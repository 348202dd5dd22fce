//! Tests `--survive zone`: a running cluster gets the option, and then loses the whole zone of its leader.

use crate::support::{Bed, LATER, LONG_LEASE};
use anyhow::ensure;
use pgstead_api::view::{ClusterView, Health};
use pgstead_cluster_tests::{Setup, check};
use pgstead_types::Tick;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::survival::LossEffect;

fn zone_of_n1(view: &ClusterView) -> Option<LossEffect> {
    view.losses.iter().find(|loss| loss.zone.as_deref() == Some("z1")).map(|loss| loss.effect)
}

/// Nodes 1 and 4 share the zone that the test kills.
#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_set_to_survive_its_zone_fails_over_when_the_zone_is_lost() -> anyhow::Result<()> {
    // A long suspicion timeout keeps a busy machine from causing a failover out of the leader's zone.
    let config = format!("{LONG_LEASE}\nsuspicion_ms = 20000");
    let mut bed = Bed::start_with(Setup { nodes: 4, zones: 3, config, ..Setup::default() }).await?;
    bed.create_cluster(&ClusterSpec { members: 4, ..ClusterSpec::named("app") }).await?;
    bed.lead_from(1).await?;
    let writers = bed.writers().await?;
    let before = bed.wait_healthy("app", LATER).await?;
    ensure!(zone_of_n1(&before) == Some(LossEffect::NoElection), "{:?}", before.losses);

    let refused = bed.pgstead(&["cluster", "update", "app", "--survive", "region"]).await?;
    ensure!(refused.code == Some(4) && refused.stderr.contains("members in 3 regions"), "{refused:?}");
    bed.pgstead(&["cluster", "update", "app", "--survive", "zone"]).await?.output()?;
    let client = bed.client_of_any(&[2, 3])?;
    let healthy = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        if view.health == Health::Healthy { Ok(view) } else { Err(view.why) }
    };
    let after = bed.wait_for("app is healthy", LATER, &healthy).await?;
    ensure!(
        !bed.member_on("app", 4).await?.in_sync_set && zone_of_n1(&after) == Some(LossEffect::Failover),
        "{after:?}"
    );
    // `cluster show` must say what the loss of a zone would cause. Retry, because a controller that has just taken over has not yet worked
    // that out.
    let shows = async || {
        let shown = bed.pgstead(&["cluster", "show", "app"]).await.map_err(|error| error.to_string())?.stdout;
        shown.contains("zone default/z1  automatic failover; no commit is lost").then_some(()).ok_or(shown)
    };
    bed.wait_for("the forecast is shown", LATER, shows).await?;

    for node in [4, 1] {
        bed.kill_node(node)?;
    }
    writers.all_write_again(Tick::now(), LATER).await?;
    bed.wait_for_another_leader("app", 1, LATER).await?;
    for node in [4, 1] {
        bed.start_daemon(node)?;
    }
    let back = bed.wait_for("app is healthy again", LATER, &healthy).await?;
    ensure!(back.sync_set.members.len() == 3, "both of the old zone count now: {:?}", back.sync_set);
    let checked = check(&bed.read_write("app").await?, &writers.stop().await.acknowledged).await?;
    ensure!(checked.acknowledged > 0 && checked.lost.is_empty(), "{checked:?}");
    Ok(())
}
