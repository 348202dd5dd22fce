//! Tests of the runner, with chores that tell when they and their child tasks begin and end.

use super::*;
use pgstead_types::record::Pause;
use pgstead_types::{FindingCode, WallTime};
use tokio::sync::watch;

/// The names of the parts that are alive.
type Alive = watch::Sender<Vec<&'static str>>;

struct Part(Alive, &'static str);

fn part(alive: &Alive, name: &'static str) -> Part {
    alive.send_modify(|all| all.push(name));
    Part(alive.clone(), name)
}

impl Drop for Part {
    fn drop(&mut self) {
        self.0.send_modify(|all| _ = all.remove(all.iter().position(|name| *name == self.1).unwrap()));
    }
}

/// Starts a child task, reports a finding, and waits for an hour.
#[derive(Default)]
struct Waiting(JoinSet<()>);

#[async_trait]
impl Chore<Alive> for Waiting {
    async fn step(&mut self, alive: &Alive, _: Uuid) -> Option<Next> {
        let child = part(alive, "child");
        self.0.spawn(async move {
            let _child = child;
            futures::future::pending::<()>().await;
        });
        alive.send_modify(|all| all.push("shared"));
        Some(Next::after(Duration::from_secs(3600)).with(vec![Finding::info(FindingCode::Draining, "seen")]))
    }
    fn forget(&self, alive: &Alive, _: Uuid) {
        alive.send_modify(|all| all.retain(|name| *name != "shared"));
    }
}

/// Never ends its step, which has this name.
struct Hanging(&'static str);

#[async_trait]
impl Chore<Alive> for Hanging {
    async fn step(&mut self, alive: &Alive, _: Uuid) -> Option<Next> {
        let _step = part(alive, self.0);
        futures::future::pending().await
    }
}

/// Two real rules: notices always have work, and rebalancing only for a cluster that allows it, outside a pause.
fn subjects(kind: ChoreKind, record: &Record) -> Vec<Subject> {
    if matches!(kind, ChoreKind::Notices | ChoreKind::Rebalancing) { kind.subjects(record) } else { Vec::new() }
}

/// The first chore has work for every record, but panics at one without clusters.
fn faulty_subjects(kind: ChoreKind, record: &Record) -> Vec<Subject> {
    assert!(kind != ChoreKind::Drains || record.clusters.keys().next().is_some(), "this chore's fault");
    Vec::from_iter(matches!(kind, ChoreKind::Drains | ChoreKind::Notices).then_some(0))
}

fn new_chore(kind: ChoreKind, _: Subject) -> Box<dyn Chore<Alive>> {
    match kind {
        ChoreKind::Notices => Box::new(Waiting::default()),
        ChoreKind::Rebalancing => Box::new(Hanging("step")),
        _ => Box::new(Hanging("faulty")),
    }
}

fn runner(subjects: Subjects) -> Runner<Alive> {
    Runner::new(Alive::default(), subjects, new_chore, Default::default())
}

fn rebalanced() -> Record {
    let mut cluster = pgstead_api::fake::record().clusters.into_values().next().unwrap();
    cluster.spec.rebalance = Some(true);
    Record { clusters: [(cluster.id, cluster)].into(), ..Record::default() }
}

async fn see(runner: &Runner<Alive>, parts: &[&str], findings: usize) {
    let (mut alive, mut found) = (runner.node.subscribe(), runner.findings.subscribe());
    let both = async {
        drop(alive.wait_for(|all| all.len() == parts.len() && parts.iter().all(|name| all.contains(name))).await);
        drop(found.wait_for(|all| all.values().flatten().count() == findings).await);
    };
    let seen = tokio::time::timeout(Duration::from_secs(30), both).await;
    assert!(seen.is_ok(), "{:?} are alive, with {:?}", *runner.node.borrow(), *runner.findings.borrow());
}

#[tokio::test]
async fn every_chore_and_its_children_stop_when_the_term_ends() {
    let (mut runner, record) = (runner(subjects), rebalanced());
    runner.adjust(None, &record).await;
    assert!(runner.tasks.is_empty(), "a node that does not lead has no task, and so no timer");
    runner.adjust(Some(1), &record).await;
    see(&runner, &["child", "shared", "step"], 1).await;

    // The node has lost the leadership and won it back, and the runner has seen only the result.
    runner.adjust(Some(2), &record).await;
    assert!(!runner.node.borrow().contains(&"step") && runner.findings.borrow().is_empty());
    see(&runner, &["child", "shared", "step"], 1).await;

    runner.adjust(None, &record).await;
    see(&runner, &[], 0).await;
}

#[tokio::test]
async fn a_chore_runs_only_while_the_record_has_work_for_it_and_no_pause_stops_it() {
    let (mut runner, record) = (runner(subjects), rebalanced());
    let paused = Record { pause: Some(Pause::begun(None, WallTime(0), None, None)), ..record.clone() };
    for without in [Record::default(), paused, Record::default()] {
        runner.adjust(Some(1), &without).await;
        see(&runner, &["child", "shared"], 1).await;
        runner.adjust(Some(1), &record).await;
        see(&runner, &["child", "shared", "step"], 1).await;
    }
}

#[tokio::test]
async fn a_panic_in_the_search_for_work_stops_no_chore() {
    let mut runner = runner(faulty_subjects);
    runner.adjust(Some(1), &Record::default()).await;
    see(&runner, &["child", "shared"], 1).await;
    for record in [pgstead_api::fake::record(), Record::default()] {
        runner.adjust(Some(1), &record).await;
        see(&runner, &["child", "shared", "faulty"], 1).await;
    }
    runner.adjust(None, &Record::default()).await;
    see(&runner, &[], 0).await;
}

#[tokio::test]
async fn an_ordered_step_begins_at_once_and_is_awaited_until_it_ends() {
    let mut runner = runner(subjects);
    runner.adjust(Some(1), &rebalanced()).await;
    see(&runner, &["child", "shared", "step"], 1).await;
    let mut hanging = runner.run_now(ChoreKind::Rebalancing);
    tokio::time::timeout(Duration::from_secs(30), runner.run_now(ChoreKind::Notices)).await.unwrap();
    assert_eq!(runner.node.borrow().iter().filter(|name| **name == "child").count(), 2);
    assert!(runner.run_now(ChoreKind::Pauses).now_or_never().is_some(), "it has no work");
    assert!((&mut hanging).now_or_never().is_none());
    runner.adjust(Some(1), &Record::default()).await;
    assert!(hanging.now_or_never().is_some(), "its work has ended");
}
