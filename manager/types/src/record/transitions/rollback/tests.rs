//! Tests the record's rules for rollbacks: which steps are accepted, and which cluster accepts clients.

use super::*;
use crate::ids::MemberId;
use crate::record::tests::{APP, change, confirmed, fork_of};
use crate::record::{Applied, ClusterChange, ClusterRecord, Command, MemberRecord, OperationState};
use crate::spec::ClusterSpec;

const NEW: ClusterId = ClusterId::from_u128(2);
const OPERATION: OperationId = OperationId::from_u128(60);

fn asked(kept_as: &str) -> TakesPlace {
    TakesPlace { operation: OPERATION, of: APP, kept_as: kept_as.into() }
}
fn roll_back(record: &mut Record, takes_place: TakesPlace) -> Result<Applied, Refusal> {
    let (mut cluster, forked) = fork_of(record);
    like(record, APP, &mut cluster);
    record.apply(&Command::RollBackCluster { at: WallTime(9), cluster: Box::new(cluster), forked, takes_place })
}
/// Gives the cluster `new` the spec, secrets and nodes of the cluster `of`. Its name is `app-rollback`, and it keeps its first member.
fn like(record: &Record, of: ClusterId, new: &mut NewCluster) {
    let held = &record.clusters[&of];
    new.spec = ClusterSpec { name: "app-rollback".into(), snapshots: SnapshotSchedule::Off, ..held.spec.clone() };
    new.secrets = held.secrets.clone();
    let first = new.members[0].clone();
    let others = held.members.values().filter(|member| member.node != first.node);
    let others = others.zip(20..).map(|(member, n)| MemberRecord { id: MemberId::from_u128(n), ..member.clone() });
    new.members = std::iter::once(first.clone()).chain(others).collect();
    for (member, n) in new.members.iter_mut().zip(1..) {
        member.name = format!("app-rollback-{n}");
    }
}
fn change_of(record: &mut Record, cluster: ClusterId, change: ClusterChange) -> Result<Applied, Refusal> {
    let revision = record.clusters[&cluster].revision;
    record.apply(&Command::ChangeCluster { at: WallTime(9), cluster, revision, change })
}
fn take(record: &mut Record, cluster: ClusterId, of: ClusterId) -> Result<Applied, Refusal> {
    let revision = |id: ClusterId| record.clusters[&id].revision;
    let (revision, of_revision) = (revision(cluster), revision(of));
    record.apply(&Command::TakePlace { at: WallTime(9), cluster, revision, of_revision })
}
fn begun() -> Record {
    let mut record = confirmed();
    let app = record.clusters.get_mut(&APP).unwrap();
    app.spec.snapshots = "every 1h keep 2h".parse().unwrap();
    app.creating = None;
    roll_back(&mut record, asked("app-kept")).unwrap();
    record
}
fn done() -> Record {
    let mut record = begun();
    change(&mut record, ClusterChange::SetAside { to: NEW }).unwrap();
    take(&mut record, NEW, APP).unwrap();
    record
}
fn known_by(cluster: &ClusterRecord) -> (&str, u16, u16, u16, &str) {
    let first = cluster.members.values().next().unwrap();
    let ports = cluster.ports;
    (&cluster.spec.name, ports.read_write, ports.read_only, ports.postgres, &first.name)
}
fn state(record: &Record) -> &OperationState {
    &record.operations[&OPERATION].state
}

#[test]
fn the_replacement_gets_the_name_and_the_gateway_ports() {
    let mut record = begun();
    assert!(record.has_pending_rollbacks() && record.has_rollback_state());
    assert!(take(&mut record, NEW, APP).unwrap_err().to_string().contains("not set aside"));
    change(&mut record, ClusterChange::SetAside { to: NEW }).unwrap();
    let aside = record.clusters[&APP].aside.unwrap();
    assert_eq!((aside.to, aside.revision), (NEW, record.clusters[&APP].revision));
    take(&mut record, NEW, APP).unwrap();
    let (old, new) = (&record.clusters[&APP], &record.clusters[&NEW]);
    assert_eq!(known_by(new), ("app", 6001, 6002, 6010, "app-1"));
    assert_eq!(known_by(old), ("app-kept", 6011, 6012, 6000, "app-kept-1"));
    assert!(old.aside.is_some() && new.aside.is_none() && new.takes_place.is_none());
    assert_eq!(
        (new.spec.snapshots.to_string(), old.spec.snapshots),
        ("every 1h keep 2h".into(), SnapshotSchedule::Off)
    );
    assert!(matches!(state(&record), OperationState::Succeeded { .. }));
    assert!(record.has_rollback_state() && !record.has_pending_rollbacks());
    assert_eq!(record.kept_aside_by(NEW).map(|kept| kept.id), Some(APP));
}

#[test]
fn a_rollback_is_undone_by_the_same_steps() {
    let mut record = done();
    let back = |kept_as: &str| ClusterChange::TakeBackPlace { operation: OPERATION, kept_as: kept_as.into() };
    assert!(change_of(&mut record, NEW, back("app-undone")).unwrap_err().to_string().contains("not kept aside"));
    assert!(change(&mut record, back("app")).unwrap_err().to_string().contains("exists already"));
    change(&mut record, back("app-undone")).unwrap();
    assert!(change(&mut record, back("app-again")).is_err(), "it is under way");
    assert!(record.clusters[&APP].aside.is_some(), "it takes no clients until it has its place");
    change_of(&mut record, NEW, ClusterChange::SetAside { to: APP }).unwrap();
    take(&mut record, APP, NEW).unwrap();
    let (old, new) = (&record.clusters[&APP], &record.clusters[&NEW]);
    assert_eq!((known_by(old).0, known_by(old).1, known_by(old).4), ("app", 6001, "app-1"));
    assert_eq!((known_by(new).0, known_by(new).1, known_by(new).4), ("app-undone", 6011, "app-undone-1"));
    assert!(old.aside.is_none() && new.aside.is_some_and(|aside| aside.to == APP));
}

#[test]
fn a_replacement_has_no_server_names_in_the_directory_until_it_takes_over() {
    let mut record = begun();
    record.clusters.values_mut().for_each(|cluster| cluster.spec.tls.names = vec!["db.example.com".into()]);
    let names = |record: &Record| [APP, NEW].map(|id| record.directory().clusters[&id].names.len());
    assert_eq!(names(&record), [1, 0]);
    change(&mut record, ClusterChange::SetAside { to: NEW }).unwrap();
    assert_eq!(names(&record), [1, 0]);
    take(&mut record, NEW, APP).unwrap();
    assert_eq!(names(&record)[1], 1);
}

#[test]
fn consent_follows_the_name_through_an_undo_unless_the_rules_for_clients_differ() {
    // After the rollback, the consent to the shared port was given, and the consent to edges was taken back.
    let undone = |clients: serde_json::Value| {
        let mut record = done();
        record.clusters.get_mut(&APP).unwrap().spec.gateway.edges = true;
        let present = &mut record.clusters.get_mut(&NEW).unwrap().spec;
        (present.gateway.shared_port, present.clients) = (true, serde_json::from_value(clients).unwrap());
        let back = ClusterChange::TakeBackPlace { operation: OPERATION, kept_as: "app-undone".into() };
        change(&mut record, back).unwrap();
        change_of(&mut record, NEW, ClusterChange::SetAside { to: APP }).unwrap();
        take(&mut record, APP, NEW).unwrap();
        let gateway = &record.clusters[&APP].spec.gateway;
        (gateway.shared_port, gateway.edges)
    };
    assert_eq!(undone(serde_json::json!({})), (true, false));
    assert_eq!(undone(serde_json::json!({ "allow": [] })), (false, false));
}

#[test]
fn rules_repositories_and_dropped_roles_follow_the_name_through_an_undo() {
    let mut record = done();
    record.form = crate::record::RIGHTS;
    let leaked = crate::Secret::new("leaked");
    record.clusters.get_mut(&APP).unwrap().secrets.roles.known.insert("leaver".into(), leaked.clone());
    change(&mut record, ClusterChange::TakeBackPlace { operation: OPERATION, kept_as: "app-undone".into() }).unwrap();
    change_of(&mut record, NEW, ClusterChange::SetAside { to: APP }).unwrap();
    let present = &mut record.clusters.get_mut(&NEW).unwrap().spec;
    present.clients = serde_json::from_value(serde_json::json!({ "allow": [] })).unwrap();
    present.repositories = serde_json::from_value(serde_json::json!(["near"])).unwrap();
    present.settings.insert("work_mem".into(), "8MB".into());
    let present = present.clone();
    let foreseen = record.spec_after_swap(&record.clusters[&NEW], &record.clusters[&APP]);
    take(&mut record, APP, NEW).unwrap();
    let app = &record.clusters[&APP];
    assert_eq!(app.spec, foreseen);
    assert_eq!((&app.spec.clients, &app.spec.repositories), (&present.clients, &present.repositories));
    let leaver = &app.passwords()["leaver"];
    assert!(leaver.waits && leaver.password != leaked);
    assert_eq!(record.events.back().unwrap().message, "cluster app has its earlier values again for: settings");
}

#[test]
fn a_cluster_that_is_about_to_be_replaced_refuses_other_changes() {
    let whole = begun();
    let refused = |alter: &dyn Fn(&mut Record) -> Result<Applied, Refusal>| {
        let mut record = whole.clone();
        let why = alter(&mut record).unwrap_err().to_string();
        assert_eq!(record, whole, "a refusal changes nothing");
        why
    };
    let operation = OperationId::from_u128(61);
    assert!(refused(&|record| change(record, ClusterChange::RequestDelete { operation })).contains("--cancel"));
    let spec = Box::new(ClusterSpec { members: 3, ..whole.clusters[&APP].spec.clone() });
    let update = ClusterChange::UpdateSpec { operation, spec, consumer_password: None };
    assert!(refused(&|record| change(record, update.clone())).contains("about to take the place"));
    assert!(refused(&|record| roll_back(record, asked("app-other"))).contains("already"));
    assert!(refused(&|record| change(record, ClusterChange::SetAside { to: APP })).contains("does not take"));
    let of_new = TakesPlace { of: NEW, ..asked("app-other") };
    assert!(refused(&|record| roll_back(record, of_new.clone())).contains("that cluster's data"));
}

#[test]
fn bad_requests_for_a_rollback_are_refused() {
    let whole = confirmed();
    let refused = |takes_place: TakesPlace| {
        let mut record = whole.clone();
        let why = roll_back(&mut record, takes_place).unwrap_err().to_string();
        assert_eq!(record, whole, "a refusal changes nothing");
        why
    };
    assert!(refused(asked("app")).contains("exists already"));
    assert!(refused(asked("Not A Name")).contains("cluster name"));
    assert!(refused(asked("app-rollback")).contains("one name"));
    assert!(refused(TakesPlace { of: ClusterId::from_u128(9), ..asked("kept") }).contains("no cluster"));
}

#[test]
fn an_abandoned_rollback_lets_clients_in_again() {
    let mut record = begun();
    change(&mut record, ClusterChange::SetAside { to: NEW }).unwrap();
    let mut deleted = record.clone();
    let cancel = |operation| ClusterChange::CancelPlace { operation, why: "why".into() };
    assert!(change_of(&mut record, NEW, cancel(OperationId::from_u128(5))).is_err());
    change_of(&mut record, NEW, cancel(OPERATION)).unwrap();
    assert!(matches!(state(&record), OperationState::Failed { .. }));
    assert!(record.clusters[&APP].aside.is_none() && !record.has_pending_rollbacks());
    assert!(change(&mut record, ClusterChange::SetAside { to: NEW }).is_err(), "too late");

    let operation = OperationId::from_u128(62);
    change_of(&mut deleted, NEW, ClusterChange::RequestDelete { operation }).unwrap();
    assert!(matches!(state(&deleted), OperationState::Failed { .. }));
    assert!(deleted.clusters[&APP].aside.is_none() && !deleted.has_pending_rollbacks());
}

#[test]
fn a_replaced_cluster_serves_again_when_its_replacement_is_deleted() {
    let mut record = done();
    let operation = OperationId::from_u128(62);
    change_of(&mut record, NEW, ClusterChange::RequestDelete { operation }).unwrap();
    let kept = &record.clusters[&APP];
    assert!(kept.aside.is_none() && kept.spec.name == "app-kept");
}

#[test]
fn a_second_rollback_can_use_a_snapshot_of_the_replaced_cluster() {
    let mut record = done();
    let (mut cluster, forked) = fork_of(&record);
    assert_eq!(forked.cluster, APP);
    cluster.id = ClusterId::from_u128(3);
    cluster.operation = OperationId::from_u128(70);
    like(&record, NEW, &mut cluster);
    cluster.ports = crate::record::ClusterPorts { postgres: 6020, read_write: 6021, read_only: 6022 };
    let takes_place = TakesPlace { operation: OperationId::from_u128(71), of: NEW, kept_as: "app-kept-2".into() };
    let command = Command::RollBackCluster { at: WallTime(9), cluster: Box::new(cluster), forked, takes_place };
    record.apply(&command).unwrap();
    let third = ClusterId::from_u128(3);
    change_of(&mut record, NEW, ClusterChange::SetAside { to: third }).unwrap();
    take(&mut record, third, NEW).unwrap();
    assert_eq!(known_by(&record.clusters[&third]).0, "app");
    // Two rollbacks have left a chain of three clusters. Undoing the last rollback brings back only the middle cluster. The oldest cannot
    // take its name back, because the cluster that replaced it is kept aside too.
    let back = ClusterChange::TakeBackPlace { operation: OPERATION, kept_as: "app-undone".into() };
    assert!(change(&mut record, back.clone()).unwrap_err().to_string().contains("is kept aside"));
    let mut middle = record.clone();
    change_of(&mut record, NEW, back).unwrap();
    let operation = OPERATION;
    change_of(&mut record, NEW, ClusterChange::CancelPlace { operation, why: "why".into() }).unwrap();
    assert!(record.clusters[&NEW].aside.is_some() && record.clusters[&APP].aside.is_some());
    // Two rollbacks leave a chain of three clusters. When the middle one is deleted, the newest counts as the replacement of the oldest.
    let operation = OperationId::from_u128(72);
    change_of(&mut middle, NEW, ClusterChange::RequestDelete { operation }).unwrap();
    assert_eq!(middle.clusters[&APP].aside.map(|aside| aside.to), Some(third));
    assert_eq!(middle.kept_aside_by(third).map(|kept| kept.id), Some(APP), "the other one is being deleted");
}

#[test]
fn the_name_for_the_replaced_cluster_is_reserved() {
    let mut record = begun();
    let (mut cluster, forked) = fork_of(&record);
    cluster.id = ClusterId::from_u128(3);
    cluster.spec.name = "app-kept".into();
    cluster.ports = crate::record::ClusterPorts { postgres: 6020, read_write: 6021, read_only: 6022 };
    let refused = record.apply(&Command::ForkCluster { at: WallTime(9), cluster: Box::new(cluster), forked });
    assert!(refused.unwrap_err().to_string().contains("exists already"));
}

#[test]
fn a_cluster_that_was_changed_since_it_was_copied_is_asked_for_again() {
    for alter in [
        |app: &mut ClusterRecord| app.secrets.consumer_password = Some(crate::secret::Secret::new("another")),
        |app: &mut ClusterRecord| app.spec.sync_replicas = Some(2),
    ] {
        let mut record = confirmed();
        let (mut cluster, forked) = fork_of(&record);
        like(&record, APP, &mut cluster);
        alter(record.clusters.get_mut(&APP).unwrap());
        let takes_place = asked("app-kept");
        let refused = record.apply(&Command::RollBackCluster {
            at: WallTime(9),
            cluster: Box::new(cluster),
            forked,
            takes_place,
        });
        assert!(refused.unwrap_err().to_string().contains("changed meanwhile"));
    }
}

#[test]
fn a_clusters_token_keeps_its_cluster_through_a_rollback() {
    use crate::access::tokens::{Role, Scope};
    let add = |record: &mut Record, n, ids| {
        let token = crate::record::tests::access_tokens::token(n, Role::Viewer, Scope::Cluster { ids });
        record.tokens.by_id.insert(token.id, token);
    };
    let sees_new = |record: &Record| Vec::from_iter(record.tokens.by_id.values().map(|held| held.scope.contains(NEW)));
    let mut record = confirmed();
    record.clusters.get_mut(&APP).unwrap().creating = None;
    add(&mut record, 1, [APP].into());
    add(&mut record, 2, [ClusterId::from_u128(77)].into());
    roll_back(&mut record, asked("app-kept")).unwrap();
    add(&mut record, 3, [APP].into());
    assert_eq!(sees_new(&record), [true, false, false]);
    change(&mut record, ClusterChange::SetAside { to: NEW }).unwrap();
    take(&mut record, NEW, APP).unwrap();
    assert_eq!(sees_new(&record), [true, false, true]);
    assert_eq!(record.ids_of_name(NEW), [APP, NEW].into());
}

#[test]
fn a_repair_reaches_the_replacement_too_or_ends_the_rollback() {
    use crate::record::{CANCELLED, RIGHTS};
    use crate::spec::Durability;
    let (whole, operation) = (Record { form: RIGHTS, ..begun() }, OperationId::from_u128(61));
    let held = &whole.clusters[&APP].spec;
    let update = |spec| ClusterChange::UpdateSpec { operation, spec: Box::new(spec), consumer_password: None };
    let available = update(ClusterSpec { durability: Durability::Available, ..held.clone() });
    assert!(change(&mut begun(), available.clone()).is_err(), "older voters refuse it");
    let mut record = whole.clone();
    assert!(change(&mut record, update(ClusterSpec { warm: 1, ..held.clone() })).is_err(), "it repairs nothing");
    change(&mut record, available).unwrap();
    assert_eq!(
        (record.clusters[&NEW].spec.durability, state(&record)),
        (Durability::Available, &OperationState::Running)
    );

    let spec = Box::new(ClusterSpec { members: 1, ..held.clone() });
    let mut record = whole.clone();
    change(&mut record, ClusterChange::ChangeMembers { operation, spec, added: Vec::new(), consumer_password: None })
        .unwrap();
    assert!(record.clusters[&NEW].lifecycle.is_deleting() && record.clusters[&APP].spec.members == 1);
    assert!(matches!(state(&record), OperationState::Failed { why, .. } if why.contains("fewer synchronous")));

    let mut record = whole.clone();
    change(&mut record, ClusterChange::SetAside { to: NEW }).unwrap();
    let cancel = record.rollback_abandonment(&record.clusters[&NEW], OPERATION, CANCELLED.into());
    change_of(&mut record, NEW, cancel).unwrap();
    assert!(state(&record).is_cancelled() && record.clusters[&NEW].lifecycle.is_deleting());
    assert_eq!(record.clusters[&APP].aside, None);
}
