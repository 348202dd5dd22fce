//! `cluster update` can be repeated, and notices a spec that has changed meanwhile.

use super::{APP, Backend, Exit, deployment};
use pgstead_types::record::{ClusterChange, EpochReason};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Epoch, OperationId};

#[tokio::test]
async fn an_update_from_a_file_is_refused_only_if_the_spec_has_changed_meanwhile() {
    let meeting = async |change: fn(ClusterSpec) -> ClusterChange| {
        let all = deployment().await;
        all.fake.state().meanwhile = Some(change(all.fake.record().clusters[&APP].spec.clone()));
        all.type_in("cluster update app --file - --no-wait", Some("durability = 'available'")).await
    };
    let electing = |_| ClusterChange::BeginEpoch {
        epoch: Epoch(2),
        reason: EpochReason::NodeLost,
        preferred: None,
        shutdown_checkpoint: None,
    };
    meeting(electing).await.result.unwrap();
    let changed = meeting(|spec| ClusterChange::UpdateSpec {
        operation: OperationId::from_u128(77),
        spec: Box::new(ClusterSpec { sync_replicas: Some(2), ..spec }),
        consumer_password: None,
    })
    .await;
    assert!(format!("{:?}", changed.result).contains("changed meanwhile"), "{:?}", changed.result);
}

#[tokio::test]
async fn an_update_can_be_repeated_and_can_create_its_cluster() {
    let all = deployment().await;
    let line = "cluster update shop --file - --members 1 --create --no-wait --output json";
    for (file, changed) in [("owner = 'clerk'", true), ("owner = 'clerk'", false), ("replace_after = '1h'", true)] {
        assert_eq!(all.type_in(line, Some(file)).await.json()["changed"], changed, "{file}");
    }
    let spec = all.fake.record().cluster_named("shop").unwrap().spec.clone();
    assert_eq!((spec.members, spec.owner.as_str()), (1, "clerk"));

    let said = all.run("cluster update app --unset wrok_mem").await;
    assert!(said.result.is_ok() && said.out.starts_with("nothing changed"), "{}{:?}", said.out, said.result);
    assert!(said.err.contains("\"wrok_mem\" has no effect"), "{}", said.err);
    let empty = all.run("cluster update app").await.result.unwrap_err();
    assert!(empty.exit == Exit::Usage && empty.message.len() < 200, "{empty}");
    let missing = all.run("cluster update nope --members 1").await.result.unwrap_err();
    assert!(missing.exit == Exit::NotFound && missing.message.contains("`pgstead cluster list`"), "{missing}");
}

#[tokio::test]
async fn members_in_sets_the_number_of_members_and_none_removes_the_regions() {
    let all = deployment().await;
    let file = Some("leader_regions = ['local']\nmembers_in = { local = 2 }");
    all.type_in("cluster create shop --file - --no-wait", file).await.result.unwrap();
    all.run("cluster create mail --members-in local=1 --no-wait").await.result.unwrap();
    let spec = |name| all.fake.record().cluster_named(name).unwrap().spec.clone();
    assert_eq!((spec("shop").members, spec("mail").members), (2, 1));
    let shown = all.run("cluster show shop").await.out;
    assert!(shown.contains("members in local=2; leader in local"), "{shown}");
    for options in ["--members 3", "--members 3 --members-in local=2", "--leader-regions eu"] {
        assert_eq!(all.run(&format!("cluster update shop {options}")).await.exit(), Exit::Usage, "{options}");
    }
    all.run("cluster update shop --leader-regions none --members-in none --no-wait").await.result.unwrap();
    assert!(!spec("shop").names_home() && spec("shop").members == 2);
}

#[tokio::test]
async fn the_same_leader_regions_end_a_suspension_once() {
    let all = deployment().await;
    let changes = async |options: &str| {
        all.run(&format!("cluster update app {options} --no-wait --output json")).await.json()["changed"] == true
    };
    let is_suspended = || all.fake.record().clusters[&APP].planned.home.suspended;
    assert!(changes("--leader-regions eu,local").await);
    for options in ["--leader-regions eu,local", "--leader-regions eu,local --zones-min 2"] {
        all.run("cluster switchover app --to app-2 --no-wait").await.result.unwrap();
        all.fake.change(ClusterChange::EndSwitchover { failure: None }).unwrap();
        assert!(is_suspended());
        assert!(changes(options).await && !is_suspended(), "{options}");
        assert!(!changes(options).await);
    }
}

#[tokio::test]
async fn rules_for_hosts_are_set_by_options_and_by_a_file_and_are_exported() {
    let all = deployment().await;
    let rules = || pgstead_types::spec::host_rule_keys(&all.fake.record().cluster_named("app").unwrap().spec.hosts);
    let line = "cluster update app --host-rule label:small.leads=false --host-rule label:small.settings.jit=off";
    let dry = all.run(&format!("{line} --dry-run")).await.out;
    assert!(dry.contains("label:small.leads") && rules().is_empty(), "{dry}");
    all.run(&format!("{line} --no-wait")).await.result.unwrap();
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("label:small: never leads, jit = off"), "{shown}");
    let exported = all.run("export").await.out;
    assert!(exported.contains("label:small") && exported.contains("leads = false"), "{exported}");
    let secret = all.run("cluster update app --host-rule label:small.settings.app.password=x --no-wait").await;
    assert!(secret.result.is_err() && rules().len() == 2);
    let file = "[hosts.\"label:far\"]\nacknowledges = false\nsettings = { max_parallel_workers = 2 }";
    all.type_in("cluster update app --file - --no-wait", Some(file)).await.result.unwrap();
    assert_eq!(
        Vec::from_iter(rules().into_keys()),
        ["label:far.acknowledges", "label:far.settings.max_parallel_workers"]
    );
}

#[tokio::test]
async fn rebalancing_and_early_copies_are_switched_by_options_and_by_a_file() {
    let all = deployment().await;
    let switches = || {
        let spec = all.fake.record().cluster_named("app").unwrap().spec.clone();
        (spec.rebalance, spec.early_copies)
    };
    assert_eq!(switches(), (None, true));
    all.run("cluster update app --rebalance --early-copies=false --no-wait").await.result.unwrap();
    assert_eq!(switches(), (Some(true), false));
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("rebalance = true, early_copies = false"), "{shown}");
    all.type_in("cluster update app --file - --no-wait", Some("early_copies = true")).await.result.unwrap();
    assert_eq!(switches(), (Some(true), true));
}

#[tokio::test]
async fn the_log_for_auditors_changes_key_by_key_and_apply_does_not_end_it_unasked() {
    let all = deployment().await;
    all.fake.apply(&pgstead_types::record::Command::BeginOperator { at: pgstead_types::WallTime(0) }).unwrap();
    assert_eq!(all.run("cluster update app --log keep_for=1y").await.exit(), Exit::Usage);
    let said = all.run("cluster update app --log format=json --log keep-for=90d --no-wait").await;
    assert!(said.err.contains("log.format: default -> json"), "{}{:?}", said.err, said.result);
    all.run("cluster update app --log syslog=logs.example.com:514 --log keep_for=none --no-wait").await.result.unwrap();
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("format = json, syslog = logs.example.com:514"), "{shown}");
    let exported = all.run("export").await.out;
    assert!(exported.contains("logs.example.com:514"), "{exported}");
    let refused = all.type_in("apply - --yes --no-wait", Some("[clusters.app]")).await.result.unwrap_err();
    assert!(refused.message.contains("--accept-loss"), "{refused}");
    all.run("cluster update app --log off --no-wait").await.result.unwrap();
    assert!(all.fake.record().clusters[&APP].spec.log.is_default());
}

#[tokio::test]
async fn an_update_announces_the_check_of_settings_and_warns_of_useless_or_harmful_rules() {
    let all = deployment().await;
    for (options, expected) in [
        ("--set work_mem=77MB", "checking the settings"),
        ("--host-rule label:nope.settings.jit=off", "checking the settings"),
        ("--host-rule label:nope.leads=false", "no host has the label nope"),
        ("--host-rule n2.leads=false --host-rule n3.leads=false", "only one member may lead"),
        ("--host-rule n2.acknowledges=false", "only two members acknowledge"),
    ] {
        let said = all.run(&format!("cluster update app {options} --dry-run")).await;
        assert!(said.err.contains(expected), "{options}: {}{:?}", said.err, said.result);
    }
}

#[tokio::test]
async fn logical_replication_needs_a_restart_only_when_it_is_turned_on() {
    let all = deployment().await;
    let on = all.run("cluster update app --logical-replication --no-wait").await;
    assert!(on.err.contains("logical_replication: default -> true (needs a restart)"), "{}", on.err);
    let off = all.run("cluster update app --logical-replication=false --dry-run").await;
    assert!(off.out.contains("logical_replication: true") && !off.out.contains("restart"), "{}", off.out);
}
