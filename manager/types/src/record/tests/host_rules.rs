//! Tests of the rules for hosts in the record: which are refused, what labels change, and what a failed start reverts.

use super::*;
use crate::spec::set_host_rule;

fn ask(record: &mut Record, texts: &[&str]) -> Result<(), String> {
    let mut spec = Box::new(record.clusters[&APP].spec.clone());
    texts.iter().for_each(|text| set_host_rule(&mut spec.hosts, text).unwrap());
    let operation = OperationId::from_u128(100 + u128::from(record.revision));
    let passwords = Default::default();
    let asked = ClusterChange::ChangeSettings {
        operation,
        spec,
        added: None,
        consumer_password: None,
        restart: None,
        passwords,
    };
    change(record, asked).map(drop).map_err(|refusal| refusal.to_string())
}

fn label(record: &mut Record, n: u128) -> Result<Applied, Refusal> {
    let node = NodeRecord { labels: ["small".to_string()].into(), ..node(n) };
    record.apply(&Command::UpdateNode { at: WallTime(0), node })
}

#[test]
fn rules_that_leave_no_leader_or_too_few_standbys_are_refused() {
    let mut record = confirmed();
    for (texts, why) in [
        (&["n1.leads=false", "n2.leads=false", "n3.acknowledges=false"][..], "no member could lead"),
        (&["n2.acknowledges=false", "n3.acknowledges=false"], "needs 1 standby that acknowledges, but only 0"),
        (&["n9.leads=false"], "there is no node n9"),
        (&["app-3.leads=false"], "that member is on n3"),
    ] {
        assert!(ask(&mut record, texts).unwrap_err().contains(why), "{texts:?}");
        assert_eq!(record, confirmed());
    }
    ask(&mut record, &["n2.leads=false", "n3.leads=false"]).unwrap();
    let switchover = ClusterChange::RequestSwitchover { operation: OperationId::from_u128(9), to: member(2) };
    assert!(change(&mut record, switchover).unwrap_err().to_string().contains("app-2 never leads"));
}

#[test]
fn a_label_applies_a_rule_which_is_suspended_if_no_member_could_lead() {
    let mut record = confirmed();
    ask(&mut record, &["label:small.leads=false"]).unwrap();
    assert!(label(&mut record, 1).is_err(), "an older voter would drop the label");
    record.apply(&Command::BeginOperator { at: WallTime(0) }).unwrap();
    label(&mut record, 1).unwrap();
    label(&mut record, 2).unwrap();
    let cluster = &record.clusters[&APP];
    assert_eq!([1, 2, 3].map(|n| cluster.never_leads(member(n))), [true, true, false]);
    assert_eq!([1, 2, 3].map(|n| cluster.is_barred(member(n))), [false, true, false], "member 1 leads already");
    assert!(cluster.has_placement_work());
    label(&mut record, 3).unwrap();
    assert_eq!([1, 2, 3].map(|n| record.clusters[&APP].never_leads(member(n))), [false; 3]);
}

#[test]
fn a_renamed_node_keeps_its_rule() {
    let mut record = confirmed();
    ask(&mut record, &["n3.leads=false", "n3.memory=1GB"]).unwrap();
    let revision = record.clusters[&APP].revision;
    let renamed = NodeRecord { name: "reports".to_string(), ..node(3) };
    record.apply(&Command::UpdateNode { at: WallTime(0), node: renamed }).unwrap();
    let cluster = &record.clusters[&APP];
    assert_eq!(Vec::from_iter(cluster.spec.hosts.keys()), ["reports"]);
    assert_eq!(cluster.rule_of(member(3)).in_words(), ["never leads", "memory 1GB"]);
    assert!(cluster.revision > revision, "a change of the former spec is refused");
}

#[test]
fn a_standby_that_serves_no_reads_is_not_readable() {
    let mut record = confirmed();
    ask(&mut record, &["n2.serves_reads=false"]).unwrap();
    assert_eq!(record.clusters[&APP].readable_standbys(), BTreeSet::from([member(3)]));
}

#[test]
fn a_members_memory_is_lowered_once_it_has_started_with_it_and_is_reverted_if_it_does_not() {
    let limit = |record: &Record| record.clusters[&APP].memory_limit_of(member(3)).map(|size| size.to_string());
    let settle = |record: &mut Record| {
        let settings = record.clusters[&APP].unproven.as_ref().unwrap().revision;
        change(record, ClusterChange::SettleSettings { settings }).unwrap();
    };
    let mut record = confirmed();
    ask(&mut record, &["n3.memory=4GB"]).unwrap();
    assert_eq!(limit(&record), None, "it still runs without a limit");
    settle(&mut record);
    ask(&mut record, &["n3.memory=1GB", "n3.leads=false"]).unwrap();
    assert_eq!(limit(&record).as_deref(), Some("4GB"));
    assert_eq!(record.clusters[&APP].settings_of(member(3))["shared_buffers"], "256MB");
    assert!(record.clusters[&APP].settings_of(member(2)).is_empty());

    let mut reverted = record.clone();
    change(&mut reverted, ClusterChange::RevertSettings { member: member(3), why: "no memory".into() }).unwrap();
    assert_eq!(reverted.clusters[&APP].rule_of(member(3)).in_words(), ["never leads", "memory 4GB"]);
    settle(&mut record);
    assert_eq!(limit(&record).as_deref(), Some("1GB"));
    assert_eq!([2, 3].map(|n| record.reserved_on(NodeId::from_u128(n)).memory.0), [0, 1 << 30]);
}
