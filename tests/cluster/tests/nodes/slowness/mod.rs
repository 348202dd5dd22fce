//! Tests that `pgstead why` and the findings name the cause of a slow database, and say nothing of an ordinary one.

mod incidents;
mod traffic;

use crate::support::{Bed, SOON, session};
use anyhow::ensure;
use pgstead_api::view::{ChangeKind, DiagnosisView};
use pgstead_cluster_tests::Setup;
use pgstead_types::spec::ClusterSpec;
use std::time::Duration;
use traffic::{BY_CUSTOMER, Shop, Traffic, USUAL_PAUSE};

/// A finding then needs 15 s instead of five minutes.
fn sampling_often(nodes: usize) -> Setup {
    Setup { nodes, env: vec![("PGSTEAD_TEST_SAMPLE_MS".into(), "500".into())], ..Setup::default() }
}

async fn diagnosis_with(
    bed: &Bed,
    what: &str,
    holds: impl Fn(&DiagnosisView) -> bool,
) -> anyhow::Result<DiagnosisView> {
    let client = bed.client_of_any(&Vec::from_iter(1..=bed.nodes().len()))?;
    let ask = async || match client.why("app", None, None, None).await {
        Ok(view) if holds(&view) => Ok(view),
        other => Err(format!("{:?}", other.map(|view| (view.causes, view.statements, view.notes)))),
    };
    bed.wait_for(what, SOON, ask).await
}

fn has_cause(view: &DiagnosisView, code: &str, words: &[&str]) -> bool {
    view.causes.iter().any(|cause| cause.code == code && words.iter().all(|word| cause.sentence.contains(word)))
}

async fn usual_time_is_known(bed: &Bed) -> anyhow::Result<DiagnosisView> {
    let is_known = |view: &DiagnosisView| {
        view.statements.iter().any(|one| one.text.contains("customer = $1") && one.usual_mean_ms.is_some())
    };
    diagnosis_with(bed, "the usual time of a statement is known", is_known).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_index_is_named_and_its_history_outlives_the_leaders_host() -> anyhow::Result<()> {
    let mut bed = Bed::start_with(sampling_often(3)).await?;
    let mut shop = Shop::open(&bed, &ClusterSpec::named("app")).await?;
    let usual = usual_time_is_known(&bed).await?;
    let measured = |name: &str| usual.figures.iter().any(|figure| figure.name == name && figure.value.is_some());
    ensure!(["host_cpu_percent", "disk_latency_ms", "commit_latency_ms"].into_iter().all(measured), "{usual:?}");

    shop.owner.batch_execute("BEGIN; ALTER ROLE app PASSWORD 'hunter2'; ROLLBACK").await?;
    shop.owner.batch_execute("DROP INDEX orders_customer").await?;
    shop.usual.add(&shop.target, 2, USUAL_PAUSE, BY_CUSTOMER);
    let message = bed.finding("app", "statement_slower").await?;
    ensure!(message.contains("queryid") && message.contains("pages") && !message.contains("orders"), "{message}");
    let words = ["WHERE customer = $1", "pages instead of", "DROP INDEX orders_customer"];
    diagnosis_with(&bed, "the dropped index is named", |view| has_cause(view, "more_pages", &words)).await?;

    let old = bed.leader_node("app").await?;
    bed.kill_node(old)?;
    bed.wait_for_another_leader("app", old, SOON).await?;
    let is_kept = |view: &DiagnosisView| {
        has_cause(view, "more_pages", &words) && view.changes.last().is_some_and(|last| last.kind == ChangeKind::Leader)
    };
    let view = diagnosis_with(&bed, "the copies answer", is_kept).await?;
    ensure!(view.incomplete_nodes.len() == 1 && !format!("{view:?}").contains("hunter2"), "{view:?}");
    // The new leader has never seen the statement run fast.
    bed.finding_on("app", bed.leader_node("app").await?, "statement_slower").await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_behind_an_idle_transaction_is_named_and_the_remedy_ends_it() -> anyhow::Result<()> {
    let bed = Bed::start_with(sampling_often(1)).await?;
    let shop = Shop::open(&bed, &ClusterSpec { members: 1, ..ClusterSpec::named("app") }).await?;
    let (idle, mut more) = (session(&shop.target).await?, Traffic::default());
    idle.batch_execute("BEGIN; UPDATE orders SET note = 'held' WHERE id = 7").await?;
    let migration = session(&shop.target).await?;
    let migration =
        tokio::spawn(async move { migration.batch_execute("ALTER TABLE orders ADD COLUMN paid bool").await });
    more.add(&shop.target, 11, Duration::from_millis(200), BY_CUSTOMER);

    let message = bed.finding("app", "lock_pile_up").await?;
    ensure!(message.contains("one idle transaction") && !message.contains("orders"), "{message}");
    let printed = bed.run_command("why app").await?;
    let first = printed.lines().next().unwrap_or_default();
    ensure!(first.contains("has blocked 13 sessions") && first.contains("ALTER TABLE orders"), "{printed}");
    let remedy = printed.split('`').find_map(|part| part.strip_prefix("pgstead ")).unwrap_or_default();
    bed.run_command(remedy).await?;
    migration.await??;
    let client = bed.client()?;
    let is_over = async || match client.cluster("app").await {
        Ok(view) if view.findings.iter().all(|finding| finding.code != "lock_pile_up") => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the finding ends", SOON, is_over).await?;
    let view = diagnosis_with(&bed, "the pile-up is over", |view| has_cause(view, "blocked", &[") blocked"])).await?;
    let mut blocked = view.causes.iter().filter(|cause| cause.code == "blocked");
    ensure!(blocked.any(|cause| cause.remedy.contains("SET note = '?' WHERE id = 7")), "{view:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_that_is_not_utf8_costs_the_texts_and_the_answer_says_so() -> anyhow::Result<()> {
    let bed = Bed::start_with(sampling_often(1)).await?;
    let mut shop = Shop::open(&bed, &ClusterSpec { members: 1, ..ClusterSpec::named("app") }).await?;
    usual_time_is_known(&bed).await?;
    bed.run_command("database create app bytes --encoding SQL_ASCII").await?;
    let script = bed.folder().join("latin1.sql");
    std::fs::write(&script, b"\\connect bytes\n\\encoding SQL_ASCII\nSELECT 1 AS \"caf\xe9\";")?;
    bed.pgstead(&["psql", "app", "--", "-X", "-o", "/dev/null", "-f", &script.to_string_lossy()]).await?.output()?;
    shop.usual.add(&shop.target, 1, USUAL_PAUSE, "SELECT count(*) FROM orders WHERE id < 500");
    let is_said = |view: &DiagnosisView| {
        view.notes.iter().any(|note| note.contains("did not give the texts"))
            && view.statements.iter().any(|one| one.text.contains("customer = $1"))
    };
    diagnosis_with(&bed, "the answer has a note, and the known texts", is_said).await.map(drop)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_cluster_has_samples_but_no_workload() -> anyhow::Result<()> {
    let bed = Bed::start_with(sampling_often(1)).await?;
    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("app") }).await?;
    let client = bed.client()?;
    let is_idle = |view: &DiagnosisView| {
        let values =
            |name: &str| Vec::from_iter(view.series.iter().filter(|it| it.name == name).flat_map(|it| &it.values));
        view.answer.contains("little to do")
            && values("active_sessions").iter().all(|value| **value == Some(0.0))
            && values("host_cpu_percent").iter().all(|value| value.is_none())
    };
    let has_rested = async || {
        let since = pgstead_types::WallTime(pgstead_types::WallTime::now().0 - 20_000);
        match client.why("app", None, Some(since), None).await {
            Ok(view) if is_idle(&view) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    bed.wait_for("20 s have samples and no workload", SOON, has_rested).await
}
