//! The record's rules for projects: which requests meet a quota, and which clusters a project's tokens see.

use super::access_tokens::{founded, token};
use super::*;
use crate::access::expiry;
use crate::access::tokens::{AccessChange, Role, Scope};
use crate::ids::AccessTokenId;
use crate::projects::ProjectChange;
use serde_json::{Value, from_value, json};

const AT: WallTime = WallTime(0);

fn apply(record: &mut Record, command: Command) -> Result<(), Refusal> {
    let before = record.clone();
    let applied = record.apply(&command).map(drop);
    assert!(applied.is_ok() || *record == before, "a refusal has changed the record");
    let stored: Record = serde_json::from_str(&serde_json::to_string(record).unwrap()).unwrap();
    assert!(stored == *record, "a node that starts from a snapshot has another record");
    applied
}

fn project(record: &mut Record, change: Value) -> Result<(), Refusal> {
    apply(record, Command::Project { at: AT, change: from_value::<ProjectChange>(change).unwrap() })
}

/// The cluster `app` is in the project `default`, and the project `shop` has these quotas.
fn with_shop(quotas: Value) -> Record {
    let mut record = founded();
    record.clusters.get_mut(&APP).unwrap().creating = None;
    record.apply(&Command::BeginConsole { at: AT }).unwrap();
    project(&mut record, json!({ "change": "create", "name": "shop", "quotas": quotas })).unwrap();
    record
}

fn id(n: u16) -> ClusterId {
    ClusterId::from_u128(n.into())
}

/// The spec of a cluster of one member in `shop`, with further keys.
fn spec(n: u16, keys: Value) -> ClusterSpec {
    let mut spec = json!({ "name": format!("c{n}"), "members": 1, "project": "shop" });
    spec.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
    from_value(spec).unwrap()
}

fn new_cluster(record: &Record, n: u16, keys: Value) -> Box<NewCluster> {
    let ports = ClusterPorts { postgres: 7000 + n, read_write: 8000 + n, read_only: 9000 + n };
    Box::new(NewCluster { id: id(n), spec: spec(n, keys), ports, ..fork_of(record).0 })
}

fn create(record: &mut Record, n: u16, keys: Value) -> Result<(), Refusal> {
    let cluster = new_cluster(record, n, keys);
    apply(record, Command::CreateCluster { at: AT, cluster })
}

fn change_of(record: &mut Record, cluster: ClusterId, change: ClusterChange) -> Result<(), Refusal> {
    let revision = record.clusters[&cluster].revision;
    apply(record, Command::ChangeCluster { at: AT, cluster, revision, change })
}

fn update(record: &mut Record, cluster: ClusterId, edit: impl Fn(&mut ClusterSpec)) -> Result<(), Refusal> {
    let mut spec = Box::new(record.clusters[&cluster].spec.clone());
    edit(&mut spec);
    let operation = OperationId::from_u128(1000 + u128::from(record.revision));
    change_of(record, cluster, ClusterChange::UpdateSpec { operation, spec, consumer_password: None })
}

fn roll_back(record: &mut Record, of: u16, n: u16) -> Result<(), Refusal> {
    let (cluster, forked) = (new_cluster(record, n, json!({})), Forked { cluster: id(of), ..fork_of(record).1 });
    let takes_place = TakesPlace { operation: OperationId::from_u128(60), of: id(of), kept_as: format!("kept{n}") };
    apply(record, Command::RollBackCluster { at: AT, cluster, forked, takes_place })
}

fn issue(record: &mut Record, n: u128, scope: Scope, by: u128) -> Result<(), Refusal> {
    let change = AccessChange::Create { token: token(n, Role::Owner, scope), by: AccessTokenId::from_u128(by) };
    apply(record, Command::Access { at: AT, change })
}

fn sees(record: &Record, token: u128, cluster: ClusterId) -> bool {
    record.tokens.by_id.get(&AccessTokenId::from_u128(token)).is_some_and(|token| token.scope.contains(cluster))
}

fn over_quota(result: Result<(), Refusal>) -> String {
    let Err(Refusal::OverQuota { why }) = result else { panic!("expected a quota's refusal, got {result:?}") };
    why
}

#[test]
fn projects_wait_for_their_format_and_have_unique_names() {
    let create = |name: &str| json!({ "change": "create", "name": name, "quotas": {} });
    assert!(project(&mut founded(), create("shop")).is_err());
    assert!(issue(&mut founded(), 1, Scope::of_project("default"), 0).is_err());
    let mut record = with_shop(json!({}));
    for name in ["shop", "default", "Shop"] {
        assert!(project(&mut record, create(name)).is_err(), "{name}");
    }
    assert!(project(&mut record, json!({ "change": "delete", "name": "default" })).is_err());
    assert!(matches!(issue(&mut record, 1, Scope::of_project("blog"), 0), Err(Refusal::NotFound { .. })));
}

#[test]
fn a_project_of_isolated_clusters_keeps_its_plain_ones_and_takes_no_other() {
    let rule = json!({ "change": "set_quotas", "name": "shop", "quotas": { "isolated": true } });
    let mut record = with_shop(json!({}));
    create(&mut record, 1, json!({})).unwrap();
    record.form = crate::record::OPERATOR - 1;
    assert!(project(&mut record, rule.clone()).is_err());
    record.form = crate::record::OPERATOR;
    project(&mut record, rule).unwrap();

    assert!(over_quota(create(&mut record, 2, json!({}))).contains("`--runtime container`"));
    let (cluster, forked) = (new_cluster(&record, 2, json!({})), Forked { cluster: id(1), ..fork_of(&record).1 });
    over_quota(apply(&mut record, Command::ForkCluster { at: AT, cluster, forked }));
    over_quota(update(&mut record, APP, |spec| spec.set_project("shop")));

    let (plain, isolated) = (spec(1, json!({})), spec(1, json!({ "runtime": "container" })));
    let mut held = record.clusters[&id(1)].clone();
    record.check_project(Some(&held), &plain).unwrap();
    record.check_project(Some(&held), &isolated).unwrap();
    record.check_project(None, &isolated).unwrap();
    held.spec = isolated;
    over_quota(record.check_project(Some(&held), &plain));
}

#[test]
fn one_of_twenty_creations_gets_the_last_place() {
    let mut record = with_shop(json!({ "clusters": 1 }));
    assert!(matches!(create(&mut record, 1, json!({ "project": "blog" })), Err(Refusal::NotFound { .. })));
    assert_eq!((1..=20).filter(|n| create(&mut record, *n, json!({})).is_ok()).count(), 1);
    assert!(over_quota(create(&mut record, 2, json!({}))).contains("would have 2 clusters, and its quota is 1"));
    assert!(matches!(create(&mut record, 1, json!({})), Err(Refusal::Exists { .. })));
    let (cluster, forked) = (new_cluster(&record, 2, json!({})), Forked { cluster: id(1), ..fork_of(&record).1 });
    over_quota(apply(&mut record, Command::ForkCluster { at: AT, cluster, forked }));
    over_quota(update(&mut record, APP, |spec| spec.set_project("shop")));
    create(&mut record, 2, json!({ "project": "default" })).unwrap();
}

#[test]
fn sizes_are_demanded_and_only_their_growth_is_refused() {
    let mut record = with_shop(json!({ "memory": "4GB", "storage": "20GB" }));
    assert!(over_quota(create(&mut record, 1, json!({}))).contains("memory and volume_limit"));
    over_quota(create(&mut record, 1, json!({ "memory": "5GB", "volume_limit": "10GB" })));
    create(&mut record, 1, json!({ "memory": "4GB", "volume_limit": "10GB" })).unwrap();
    let limit = |record: &mut Record, size: &str| update(record, id(1), |spec| spec.volume_limit = size.parse().ok());
    limit(&mut record, "20GB").unwrap();
    assert!(over_quota(limit(&mut record, "21GB")).contains("21GB of storage"));
    assert!(over_quota(limit(&mut record, "none")).contains("volume_limit"));
    project(&mut record, json!({ "change": "set_quotas", "name": "shop", "quotas": { "storage": "1GB" } })).unwrap();
    limit(&mut record, "15GB").unwrap();
    over_quota(limit(&mut record, "16GB"));
}

#[test]
fn a_cluster_that_is_older_than_the_quota_is_changed_and_repaired_but_gets_no_member() {
    let mut record = with_shop(json!({}));
    let quotas = json!({ "clusters": 0, "memory": "0GB" });
    project(&mut record, json!({ "change": "set_quotas", "name": "default", "quotas": quotas })).unwrap();
    let held = record.clusters[&APP].clone();
    over_quota(record.check_project(Some(&held), &ClusterSpec { members: 4, ..held.spec.clone() }));
    record.check_project(Some(&held), &ClusterSpec { zones_min: Some(2), ..held.spec.clone() }).unwrap();
    record.nodes.insert(NodeId::from_u128(4), node(4));
    let (node, volume) = (NodeId::from_u128(4), VolumeId::from_u128(4));
    let added = MemberRecord { id: member(4), name: "app-4".into(), node, volume, ..held.members[&member(3)].clone() };
    let replace = ClusterChange::ReplaceMember { operation: OperationId::from_u128(9), member: member(3), added };
    change_of(&mut record, APP, replace).unwrap();
    assert_eq!(record.clusters[&APP].members.len(), 4);
}

#[test]
fn a_kept_cluster_counts_until_its_removal_begins() {
    let mut record = with_shop(json!({ "clusters": 1 }));
    create(&mut record, 1, json!({})).unwrap();
    let deleted = Deleted::new(OperationId::from_u128(7), AT, std::time::Duration::from_secs(60));
    record.clusters.get_mut(&id(1)).unwrap().lifecycle = Lifecycle::Deleted(deleted);
    over_quota(create(&mut record, 2, json!({})));
    change_of(&mut record, id(1), ClusterChange::RequestDelete { operation: OperationId::from_u128(8) }).unwrap();
    create(&mut record, 2, json!({})).unwrap();
}

#[test]
fn a_rollback_may_exceed_the_quota_once_and_keeps_both_clusters_in_the_project() {
    let mut record = with_shop(json!({ "clusters": 2 }));
    (1..=2).for_each(|n| create(&mut record, n, json!({})).unwrap());
    issue(&mut record, 1, Scope::of_project("shop"), 0).unwrap();
    roll_back(&mut record, 1, 3).unwrap();
    assert!(sees(&record, 1, id(3)));
    assert!(over_quota(roll_back(&mut record, 2, 4)).contains("already has 3 clusters"));
    for n in [1, 3] {
        let refusal = record.check_project(Some(&record.clusters[&id(n)]), &spec(n, json!({ "project": null })));
        assert!(refusal.unwrap_err().to_string().contains("must stay in one project"));
    }
}

#[test]
fn a_drill_needs_no_room_and_a_restore_does() {
    let mut record = with_shop(json!({ "clusters": 0, "memory": "1GB" }));
    let near = json!({ "id": crate::RepositoryId::from_u128(1), "name": "near", "key": "", "encrypted": true,
        "location": { "url": "s3://bucket/near" } });
    record.repositories.insert("near".into(), from_value(near).unwrap());
    let restore = |record: &mut Record, drill| {
        let restored = Restored {
            repository: "near".into(),
            cluster: APP,
            name: "app".into(),
            backup: Default::default(),
            stop: Default::default(),
            moment: crate::backups::Moment(0),
            last_timeline: Timeline(2),
            size: Default::default(),
            wal: Default::default(),
            keeps_passwords: false,
            verifiers: None,
            drill,
            sql: None,
            recovers: None,
            snapshot: None,
        };
        let cluster = new_cluster(record, 1, json!({}));
        apply(record, Command::RestoreCluster { at: AT, cluster, restored, takes_place: None })
    };
    over_quota(restore(&mut record, false));
    restore(&mut record, true).unwrap();
    assert_eq!(record.usage_of("shop"), Default::default());
}

#[test]
fn a_projects_token_sees_its_present_and_removed_clusters_and_issues_only_for_them() {
    let mut record = with_shop(json!({}));
    create(&mut record, 1, json!({})).unwrap();
    issue(&mut record, 1, Scope::of_project("shop"), 0).unwrap();
    issue(&mut record, 2, Scope::of_project("default"), 0).unwrap();
    record.clusters.remove(&id(1));
    create(&mut record, 2, json!({})).unwrap();
    let seen = |token| [id(1), id(2), APP].map(|cluster| sees(&record, token, cluster));
    assert_eq!([seen(1), seen(2)], [[true, true, false], [false, false, true]]);
    let warned =
        expiry::findings_in_projects(&record.tokens, WallTime(80 * 86_400_000), |id| record.clusters.contains_key(&id));
    assert_eq!(Vec::from_iter(warned.iter().map(|finding| finding.cluster)), [Some(id(2)), Some(APP)]);
    for wider in [Scope::Deployment, Scope::of_project("default"), Scope::Cluster { ids: [id(2), APP].into() }] {
        assert!(issue(&mut record, 3, wider, 1).is_err());
    }
    issue(&mut record, 3, Scope::Cluster { ids: [id(1), id(2)].into() }, 1).unwrap();
    assert!(issue(&mut record, 4, Scope::of_project("shop"), 3).is_err(), "the project may gain clusters");
    issue(&mut record, 4, Scope::of_project("shop"), 1).unwrap();
}

#[test]
fn a_moved_cluster_is_lost_to_every_token_that_its_former_project_has_issued() {
    let mut record = with_shop(json!({}));
    (1..=2).for_each(|n| create(&mut record, n, json!({})).unwrap());
    let only = |ids: &[u16]| Scope::Cluster { ids: ids.iter().map(|n| id(*n)).collect() };
    let (shop, default) = (Scope::of_project("shop"), Scope::of_project("default"));
    for (n, scope, by) in [(1, shop, 0), (2, default, 0), (3, only(&[1, 2]), 1), (4, only(&[1]), 3), (5, only(&[1]), 0)]
    {
        issue(&mut record, n, scope, by).unwrap();
    }
    update(&mut record, id(1), |spec| spec.set_project("default")).unwrap();
    assert_eq!([1, 2, 3, 4, 5].map(|token| sees(&record, token, id(1))), [false, true, false, false, true]);
    assert!(sees(&record, 3, id(2)) && record.tokens.find("t4").is_none());
    assert!(record.events.iter().any(|event| event.message == "cluster c1 moved from project shop to default"));
}

#[test]
fn only_an_empty_project_is_deleted_and_its_tokens_go_with_it() {
    let mut record = with_shop(json!({}));
    create(&mut record, 1, json!({})).unwrap();
    issue(&mut record, 1, Scope::of_project("shop"), 0).unwrap();
    issue(&mut record, 2, Scope::of_project("shop"), 1).unwrap();
    let delete = json!({ "change": "delete", "name": "shop" });
    assert!(project(&mut record, delete.clone()).unwrap_err().to_string().contains("still has cluster c1"));
    record.clusters.remove(&id(1));
    project(&mut record, delete).unwrap();
    assert_eq!((record.tokens.by_id.len(), record.tokens.revoked.len()), (1, 2));
    assert_eq!(record.project_names(), ["default"].into());
}
