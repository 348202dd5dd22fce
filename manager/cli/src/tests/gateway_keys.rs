//! The keys of `[gateway]` and the limits of roles, from the command line to the record.

use super::{APP, Backend, Deployment, Exit, deployment};
use pgstead_types::spec::gateway::PoolMode;

fn has_event(all: &Deployment, message: &str) -> bool {
    all.fake.record().events.iter().any(|event| event.message.contains(message))
}

#[tokio::test]
async fn keys_of_the_gateway_change_one_by_one_and_return_to_their_defaults() {
    let all = deployment().await;
    let said = all.run("cluster update app --gateway pool=transaction --gateway pool_size=500 --no-wait").await;
    assert!(said.err.contains("gateway.pool: default -> transaction"), "{}{:?}", said.err, said.result);
    assert_eq!(said.err.matches("lower pool_size").count(), 1, "{}", said.err);
    assert!(has_event(&all, "gateway.pool = transaction (was the default), gateway.pool_size = 500 (was the default)"));

    let said = all.run("cluster update app --gateway pool_size= --gateway forward_writes=true --no-wait").await;
    assert!(said.err.contains("every client that reaches the read-only port can write"), "{}", said.err);
    let shown = all.run("cluster show app").await.out;
    assert!(shown.contains("forward_writes = true, pool = transaction"), "{shown}");

    assert_eq!(all.run("cluster update app --gateway clients_max=0").await.exit(), Exit::Usage);
    all.run("cluster update app --gateway pool= --gateway forward_writes= --no-wait").await.result.unwrap();
    assert!(all.run("cluster show app --output json").await.json()["spec"].get("gateway").is_none());
}

#[tokio::test]
async fn limits_of_a_role_go_into_the_spec() {
    let all = deployment().await;
    for refused in ["--pool-size 0", "--no-login --pool transaction"] {
        assert!(all.run(&format!("role create app web {refused}")).await.result.is_err(), "{refused}");
    }
    let listed = all.run("role list app").await.out;
    assert!(!listed.contains("web") && !listed.contains("GATEWAY"), "{listed}");

    all.run("role create app web --pool transaction --transactions-per-second 50").await.result.unwrap();
    let said = all.run("role create app web --pool-size 5 --transactions-per-second none").await;
    assert!(said.out.contains("now has the options"), "{}{:?}", said.out, said.result);
    let limits = all.fake.record().clusters[&APP].spec.role_limits()["web"];
    assert_eq!(
        (limits.pool, limits.pool_size, limits.transactions_per_second),
        (Some(PoolMode::Transaction), Some(5), None)
    );
    assert!(has_event(&all, "roles.web.transactions_per_second = the default (was 50)"));
    assert!(all.run("role list app").await.out.contains("GATEWAY"));
    assert_eq!(all.run("role list app --output json").await.json()[1]["pool_size"], 5);

    let revision = all.fake.record().revision;
    all.run("role create app web --pool-size 5").await.result.unwrap();
    assert_eq!(all.fake.record().revision, revision, "the same limits change nothing");
}
