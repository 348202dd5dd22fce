//! The undo of a rollback and of an upgrade show how the spec changes.

use super::{APP, Backend, Deployment, Exit, deployment};
use pgstead_types::record::{Aside, Deleted, KEEP_MAX, Lifecycle, RIGHTS};
use pgstead_types::{ClusterId, OperationId, WallTime};
use std::sync::Arc;

const CHANGES: [&str; 3] = ["members: 3 -> 1", "settings.app.token: <secret> -> default", "! members: 2 leave"];

/// `app` has replaced a smaller cluster. It has since got a secret setting and a repository, which stays with the name.
async fn with_kept(by_upgrade: bool) -> Deployment {
    let all = deployment().await;
    let mut record = (*all.fake.record()).clone();
    let mut kept = record.clusters[&APP].clone();
    (kept.id, kept.spec.name, kept.spec.members) = (ClusterId::from_u128(77), "app-kept".into(), 1);
    kept.aside = Some(Aside { to: APP, revision: 1, by_upgrade });
    if by_upgrade {
        kept.postgres_major -= 1;
        kept.lifecycle = Lifecycle::Deleted(Deleted::new(OperationId::from_u128(77), WallTime(0), KEEP_MAX));
    }
    record.clusters.insert(kept.id, kept);
    let present = &mut record.clusters.get_mut(&APP).unwrap().spec;
    present.settings.insert("app.token".into(), "hunter2".into());
    present.repositories.insert("near".into());
    record.form = RIGHTS;
    all.fake.reset_to(&Arc::new(record));
    all
}

#[tokio::test]
async fn an_undo_shows_the_differences_in_a_dry_run_and_before_it_asks() {
    for (by_upgrade, line) in [(false, "cluster rollback app --undo"), (true, "cluster upgrade app --undo")] {
        let nothing = deployment().await.run(&format!("{line} --dry-run")).await;
        assert!(nothing.result.unwrap_err().message.contains("nothing to undo"));
        let all = with_kept(by_upgrade).await;
        let before = all.fake.record();
        let dry = all.run(&format!("{line} --dry-run")).await;
        let consent = if by_upgrade { "--accept-loss" } else { "" };
        let asked = all.type_in(&format!("{line} {consent}"), Some("no\n")).await;
        assert!(asked.exit() == Exit::Refused && asked.err.ends_with("Type app to continue: "), "{}", asked.err);
        for text in [&dry.out, &asked.err] {
            assert!(CHANGES.iter().all(|change| text.contains(change)), "{line}: {text}");
            assert!(!text.contains("hunter2") && !text.contains("repositories"), "{text}");
            assert_eq!(text.contains("postgres: 15 -> 14"), by_upgrade, "{text}");
        }
        assert!(all.fake.record() == before);
    }
}
