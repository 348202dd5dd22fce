//! Tests the list of queries and their cancel on a primary whose only synchronous standby is absent.

use crate::support::*;
use pgstead_types::queries::{CancelAsked, CancelObstacle, CancelOutcome};

#[tokio::test]
async fn a_commit_that_waits_for_a_standby_is_never_cancelled_and_never_reported_as_done() {
    let cluster = Cluster::new();
    let standby = cluster.member(2).await;
    let leader = cluster.leader(1, &[&standby], 1).await;
    cluster.join(&leader, &standby, 1).await;
    let app = leader.app().await.unwrap();
    standby.stop().await;
    // A client cannot hide behind pgstead's name.
    app.batch_execute("SET application_name = pgstead").await.unwrap();
    let commit = tokio::spawn(async move { app.batch_execute("CREATE TABLE größer ()").await });
    let waits = async || {
        let seen = leader.instance.queries().await.ok()?;
        seen.backends.iter().any(|backend| backend.wait.as_deref() == Some("SyncRep")).then_some(seen.backends)
    };
    let backends = until("the commit waits", waits).await;
    let [backend] = &backends[..] else { panic!("pgstead's own sessions are listed: {backends:?}") };
    assert_eq!(backend.text, "CREATE TABLE größer ()");

    let (pid, started_us, query_started_us) = (backend.pid, backend.started_us, backend.query_started_us);
    let cancel = CancelAsked { pid, started_us, query_started_us, ends_backend: false };
    let end = CancelAsked { ends_backend: true, ..cancel };
    for (asked, outcome) in [
        (cancel, CancelOutcome::Refused(CancelObstacle::WaitsForStandbys)),
        (CancelAsked { started_us: started_us + 1, ..end }, CancelOutcome::Gone),
        (CancelAsked { query_started_us: Some(1), ..end }, CancelOutcome::OtherQuery),
        (end, CancelOutcome::Signalled),
    ] {
        assert!(!commit.is_finished());
        assert_eq!((leader.instance.cancel_query(asked).await.unwrap(), asked.judge(backend)), (outcome, outcome));
    }
    assert!(commit.await.unwrap().is_err(), "a commit that no standby has was reported as done");
}
