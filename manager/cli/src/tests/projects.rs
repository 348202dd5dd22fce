//! Projects, from the command line to the record.

use super::{Backend, Exit, deployment};

#[tokio::test]
async fn the_rule_of_isolation_names_plain_clusters_and_refuses_new_ones() {
    let all = deployment().await;
    let said = all.run("project update default --isolated").await;
    assert!(said.out.contains("only isolated clusters"), "{}{:?}", said.out, said.result);
    assert!(said.err.contains("app still runs as a plain process"), "{}", said.err);
    all.run("project update default --clusters 9").await.result.unwrap();
    assert_eq!(all.fake.record().projects["default"].to_string(), "clusters = 9, isolated = true");
    assert_eq!(all.run("cluster create cart --no-wait").await.exit(), Exit::Refused);
    all.run("project update default --isolated=false").await.result.unwrap();
    all.run("cluster create cart --no-wait").await.result.unwrap();
}

#[tokio::test]
async fn a_project_is_created_filled_changed_and_deleted() {
    let all = deployment().await;
    all.run("project create shop --clusters 1 --memory 4GB").await.result.unwrap();
    assert_eq!(all.run("project create shop").await.exit(), Exit::Refused);
    assert_eq!(all.run("project update shop").await.exit(), Exit::Usage);
    assert_eq!(all.run("cluster list --project shpo").await.exit(), Exit::NotFound);
    assert_eq!(all.run("cluster create cart --project shop --no-wait").await.exit(), Exit::Refused);
    all.run("cluster create cart --project shop --memory 1GB --no-wait").await.result.unwrap();
    let listed = all.run("cluster list --project shop").await.out;
    assert!(listed.contains("cart") && listed.contains("shop") && !listed.contains("app "), "{listed}");
    let projects = all.run("project list").await.out;
    assert!(projects.contains("1 of 1") && projects.contains("3.0 GiB of 4.0 GiB"), "{projects}");

    let said = all.run("project update shop --clusters none --memory 2GB --storage 1TB").await;
    assert!(said.err.contains("over a quota") && said.err.contains("cart lacks volume_limit"), "{}", said.err);
    all.run("project update shop --storage none").await.result.unwrap();
    assert_eq!(all.fake.record().projects["shop"].to_string(), "memory = 2GB");

    assert_eq!(all.run("project delete shop").await.exit(), Exit::Refused);
    let said = all.run("cluster update cart --project default --no-wait").await;
    assert!(said.err.contains("project shop may still know passwords of cart"), "{}{:?}", said.err, said.result);
    assert_eq!(all.run("project delete shop").await.exit(), Exit::Usage, "there is no terminal to ask");
    all.type_in("project delete shop", Some("shop\n")).await.result.unwrap();
    assert_eq!(all.run("project show shop").await.exit(), Exit::NotFound);
}
