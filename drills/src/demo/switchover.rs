//! The part of the demo in which a session lives through a switchover, with its setting and its prepared statement.

use super::scene::Scene;
use crate::drill::parts::CLUSTER;
use crate::load::{Target, Writers};
use crate::stage::deployment::STEP_TIME;
use anyhow::{bail, ensure};
use pgstead_types::Tick;

const SET: &str = "SET app.tenant_id = '42'";
const ASK: &str = "SELECT host(inet_server_addr()), current_setting('app.tenant_id')";

pub async fn show(scene: &mut Scene<'_>, target: &Target, writers: &Writers) -> anyhow::Result<()> {
    scene.narrator.heading("A session lives through a switchover");
    let session = target.connect_within(STEP_TIME).await?;
    session.batch_execute(SET).await?;
    let statement = session.prepare(ASK).await?;
    scene.narrator.say(&format!("A client runs {SET}, and prepares {ASK}."));
    let ask = async || {
        let row = session.query_one(&statement, &[]).await?;
        let (host, tenant): (String, String) = (row.get(0), row.get(1));
        scene.narrator.say(&format!("The Postgres on {host} answers: the tenant is {tenant}."));
        anyhow::Ok((host, tenant))
    };
    let before = ask().await?;

    let begun = Tick::now();
    scene.run(&["cluster", "switchover", CLUSTER]).await?;
    writers.all_write_again(Tick::now(), STEP_TIME).await?;
    let after = ask().await?;
    ensure!(after.0 != before.0 && after.1 == before.1, "expected another host and the same tenant, got {after:?}");
    if let Some(error) = writers.last_error() {
        bail!(
            "a writer got an error at the switchover: {error}. Expected only a short pause. An emulated or overloaded processor \
             can cause this, so run the demo on a real one that has no other work"
        );
    }
    let pause_ms = writers.longest_gap(begun).length.as_millis();
    scene.narrator.good(&format!("It is the same connection. The writers waited {pause_ms} ms, and had no error."));
    scene.wait_healthy().await
}
