//! Tests creating and changing roles, databases, extensions and passwords on a real leader.

use crate::support::*;
use pgstead_replication::instance::{ObjectsWanted, PasswordsSeen};
use pgstead_types::Secret;
use pgstead_types::objects::{DatabaseSpec, ObjectsAnswer, ObjectsAsked, ObjectsSeen, RoleSpec};
use pgstead_types::record::PasswordHeld;

const ODD: &str = "o'Neil \"ü\"";

fn held(password: &str, waits: bool) -> PasswordHeld {
    PasswordHeld { password: Secret::new(password), waits }
}

fn names<const N: usize>(names: [&str; N]) -> std::collections::BTreeSet<String> {
    names.map(str::to_string).into()
}

async fn ensure(leader: &Member, wanted: &ObjectsWanted) -> ObjectsSeen {
    leader.instance.ensure_objects(wanted, &mut PasswordsSeen::default(), &mut Vec::new(), 7).await.unwrap()
}

async fn ask(leader: &Member, asked: ObjectsAsked) -> ObjectsAnswer {
    leader.instance.run_object_request(&asked).await.unwrap()
}

async fn changed(leader: &Member, asked: ObjectsAsked) -> bool {
    match ask(leader, asked).await {
        ObjectsAnswer::Done { changed } => changed,
        other => panic!("{other:?}"),
    }
}

async fn fits(leader: &Member, role: &str, password: &str) -> bool {
    match ask(leader, ObjectsAsked::CheckPassword { role: role.into(), password: Secret::new(password) }).await {
        ObjectsAnswer::Password { fits } => fits,
        other => panic!("{other:?}"),
    }
}

async fn one_value(leader: &Member, question: &str) -> String {
    leader.admin().await.query_one(question, &[]).await.unwrap().get(0)
}

async fn are_made_once(newer: bool) {
    let cluster = Cluster::new();
    let leader = cluster.member(1).await;
    if newer {
        leader.use_newer_postgres();
    }
    cluster.begin(&leader, &[], 0).await;
    let reader =
        RoleSpec { member_of: names(["pg_read_all_data", "team"]), connection_limit: Some(5), ..RoleSpec::default() };
    let shop = DatabaseSpec { owner: Some(ODD.to_string()), extensions: names(["plpgsql"]), ..DatabaseSpec::default() };
    let wanted = ObjectsWanted {
        roles: [
            (ODD.to_string(), reader),
            ("team".to_string(), RoleSpec { login: Some(false), ..RoleSpec::default() }),
        ]
        .into(),
        databases: [(ODD.to_string(), shop), ("plain".to_string(), DatabaseSpec::default())].into(),
        passwords: [("app".to_string(), held(PASSWORD, false)), (ODD.to_string(), held("first", false))].into(),
        owner: "app".to_string(),
        cluster: None,
    };
    let nothing_odd = ObjectsSeen { revision: 7, ..ObjectsSeen::default() };
    assert_eq!(ensure(&leader, &wanted).await, nothing_odd);
    assert!(fits(&leader, ODD, "first").await);
    let state = "SELECT string_agg(format('%s %s %s', datname, datdba::regrole, datacl), ';' ORDER BY datname) \
                 || (SELECT string_agg(format('%s %s %s', rolname, rolconnlimit, rolpassword), ';' ORDER BY rolname) FROM pg_authid) \
                 || (SELECT string_agg(format('%s %s', roleid::regrole, member::regrole), ';' ORDER BY 1) FROM pg_auth_members) \
                 FROM pg_database";
    let before = one_value(&leader, state).await;
    assert_eq!(ensure(&leader, &wanted).await, nothing_odd);
    assert_eq!(one_value(&leader, state).await, before, "what was there already has been changed");

    // Roles and grants that a user added with SQL stay, while changed options of the spec are applied.
    leader.admin().await.batch_execute("CREATE ROLE other; GRANT other TO team").await.unwrap();
    let mut other = wanted.clone();
    other.roles.get_mut(ODD).unwrap().connection_limit = Some(6);
    other.databases.get_mut("plain").unwrap().owner = Some("team".to_string());
    assert_eq!(ensure(&leader, &other).await, nothing_odd);
    let owner = one_value(&leader, "SELECT datdba::regrole::text FROM pg_database WHERE datname = 'plain'").await;
    let has = one_value(&leader, "SELECT pg_has_role('team', 'other', 'MEMBER')::text").await;
    assert_eq!((owner.as_str(), has.as_str()), ("team", "true"));
}

#[tokio::test]
async fn objects_of_the_spec_are_created_once_and_other_objects_are_left_alone() {
    are_made_once(false).await;
}

#[tokio::test]
async fn objects_of_the_spec_are_created_once_on_a_newer_postgres() {
    are_made_once(true).await;
}

#[tokio::test]
async fn a_password_is_rotated_and_a_password_set_by_sql_is_reported() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let wanted = |password: &str, waits: bool| ObjectsWanted {
        passwords: [("app".to_string(), held(password, waits)), ("gone".to_string(), held("x", true))].into(),
        owner: "app".to_string(),
        ..ObjectsWanted::default()
    };
    assert!(ensure(&leader, &wanted("second", true)).await.other_passwords.is_empty());
    assert!(fits(&leader, "app", "second").await && !fits(&leader, "app", PASSWORD).await);

    leader.admin().await.batch_execute("ALTER ROLE app PASSWORD 'by hand'").await.unwrap();
    let seen = ensure(&leader, &wanted("second", false)).await;
    assert_eq!(seen.other_passwords, names(["app"]));
    assert!(fits(&leader, "app", "by hand").await, "somebody's password was taken from them");
}

#[tokio::test]
async fn refused_objects_are_reported_and_the_other_objects_are_created() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let lacking = DatabaseSpec { owner: Some("nobody".to_string()), ..DatabaseSpec::default() };
    let with = DatabaseSpec { extensions: names(["no_such_extension"]), ..DatabaseSpec::default() };
    let wanted = ObjectsWanted {
        databases: [("a".to_string(), lacking), ("b".to_string(), with)].into(),
        owner: "app".to_string(),
        ..ObjectsWanted::default()
    };
    let refused = ensure(&leader, &wanted).await.refused;
    assert!(refused[0].contains("database a: role \"nobody\" does not exist"), "{refused:?}");
    assert!(refused[1].contains("no_such_extension") && refused.len() == 2, "{refused:?}");
    assert_eq!(one_value(&leader, "SELECT count(*)::text FROM pg_database WHERE datname = 'b'").await, "1");
    leader.admin().await.batch_execute("ALTER DATABASE b ALLOW_CONNECTIONS false").await.unwrap();
    let refused = ensure(&leader, &wanted).await.refused;
    assert!(refused[1].contains("extensions in database b") && refused.len() == 2, "{refused:?}");
}

#[tokio::test]
async fn roles_and_databases_are_created_listed_and_dropped_on_request() {
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let role = |name: &str| ObjectsAsked::CreateRole {
        name: name.into(),
        role: RoleSpec::default(),
        password: Some(Secret::new("word")),
    };
    let database = DatabaseSpec { owner: Some("reporter".into()), ..DatabaseSpec::default() };
    assert!(changed(&leader, role("reporter")).await && !changed(&leader, role("reporter")).await);
    assert!(fits(&leader, "reporter", "word").await);
    let create = ObjectsAsked::CreateDatabase { name: ODD.into(), database };
    assert!(changed(&leader, create.clone()).await && !changed(&leader, create).await);
    let ObjectsAnswer::Roles(roles) = ask(&leader, ObjectsAsked::ListRoles).await else { panic!("no roles") };
    let listed: Vec<&str> = roles.iter().map(|role| role.name.as_str()).collect();
    assert_eq!(listed, ["app", "postgres", "reporter"]);
    assert!(roles.iter().all(|role| role.connection_limit.is_none()), "{roles:?}");
    let ObjectsAnswer::Databases(databases) = ask(&leader, ObjectsAsked::ListDatabases).await else { panic!("none") };
    let found = databases.iter().find(|database| database.name == ODD).unwrap();
    assert!(found.owner == "reporter" && found.bytes > 1 << 20, "{found:?}");
    let ObjectsAnswer::Extensions(extensions) = ask(&leader, ObjectsAsked::ListExtensions { database: None }).await
    else {
        panic!("no extensions")
    };
    assert!(extensions.iter().any(|one| one.database == ODD && one.name == "plpgsql"), "{extensions:?}");

    let refused =
        leader.instance.run_object_request(&ObjectsAsked::DropRole { name: "reporter".into() }).await.unwrap_err();
    assert!(refused.refusal().unwrap().contains("owner of database"), "{refused:?}");
    let drop = ObjectsAsked::DropDatabase { name: ODD.into(), force: false };
    assert!(changed(&leader, drop.clone()).await && !changed(&leader, drop).await);
    assert!(changed(&leader, ObjectsAsked::DropRole { name: "reporter".into() }).await);
}

#[tokio::test]
async fn passwords_and_grants_follow_the_rules_of_a_newer_postgres() {
    let cluster = Cluster::new();
    let leader = cluster.member(1).await;
    leader.use_newer_postgres();
    leader.settings(&[("scram_iterations", "5000")]);
    cluster.begin(&leader, &[], 0).await;
    let give = ObjectsAsked::GivePassword { role: "app".into(), password: Secret::new("rotated") };
    assert!(changed(&leader, give).await);
    let stored = one_value(&leader, "SELECT rolpassword FROM pg_authid WHERE rolname = 'app'").await;
    assert!(stored.starts_with("SCRAM-SHA-256$5000:"), "{stored}");
    leader.login("app", "rotated", "app").await.unwrap();

    let by_sql = "SET scram_iterations = 100001; CREATE ROLE reporter LOGIN PASSWORD 'slow'; \
                  GRANT pg_read_all_data TO reporter WITH INHERIT FALSE, SET FALSE";
    leader.admin().await.batch_execute(by_sql).await.unwrap();
    assert!(fits(&leader, "reporter", "slow").await);
    let reporter = RoleSpec { member_of: names(["pg_read_all_data"]), ..RoleSpec::default() };
    ensure(&leader, &ObjectsWanted { roles: [("reporter".to_string(), reporter)].into(), ..ObjectsWanted::default() })
        .await;
    assert_eq!(one_value(&leader, "SELECT pg_has_role('reporter', 'pg_read_all_data', 'USAGE')::text").await, "true");
}

#[tokio::test]
async fn verifiers_stay_out_of_pg_stat_statements_and_logins_with_host_access_are_named() {
    let cluster = Cluster::new();
    let leader = cluster.member(1).await;
    leader.settings(&[("shared_preload_libraries", "pg_stat_statements")]);
    cluster.begin(&leader, &[], 0).await;
    let give = ObjectsAsked::GivePassword { role: "app".into(), password: Secret::new("rotated") };
    assert!(changed(&leader, give).await);
    let roles = "CREATE EXTENSION pg_stat_statements; CREATE ROLE loaders IN ROLE pg_read_server_files; \
                 CREATE ROLE loader LOGIN PASSWORD 'x' IN ROLE loaders; CREATE ROLE boss LOGIN SUPERUSER PASSWORD 'x'; \
                 CREATE ROLE deputy LOGIN PASSWORD 'x' IN ROLE boss; CREATE ROLE locked LOGIN SUPERUSER";
    leader.admin().await.batch_execute(roles).await.unwrap();
    let shown = one_value(&leader, "SELECT string_agg(query, '; ') FROM pg_stat_statements").await;
    assert!(shown.contains("CREATE ROLE loader") && !shown.contains("SCRAM-SHA-256"), "{shown}");
    assert_eq!(ensure(&leader, &ObjectsWanted::default()).await.host_access, names(["boss", "deputy", "loader"]));
}

#[tokio::test]
async fn changed_collations_are_found_also_if_only_a_column_has_one() {
    use pgstead_replication::instance::CollationScan;
    let cluster = Cluster::new();
    let leader = cluster.leader(1, &[], 0).await;
    let found = async |scan| retry_if_slow(async || leader.instance.changed_collations(scan).await).await;
    let app = leader.login_locally("app").await;
    app.batch_execute("CREATE TABLE words (word text COLLATE \"de-x-icu\" PRIMARY KEY)").await.unwrap();
    assert!(found(CollationScan::All).await.is_empty());
    app.batch_execute("UPDATE pg_collation SET collversion = '1.0' WHERE collprovider = 'i'").await.unwrap();
    assert_eq!(found(CollationScan::All).await, ["app (\"de-x-icu\")"]);
    app.batch_execute("ALTER COLLATION \"de-x-icu\" REFRESH VERSION").await.unwrap();
    app.batch_execute("CREATE DATABASE icu TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'de-DE'").await.unwrap();
    assert!(found(CollationScan::Defaults).await.is_empty());
    app.batch_execute("UPDATE pg_database SET datcollversion = '1.0' WHERE datname = 'icu'").await.unwrap();
    assert_eq!(found(CollationScan::Defaults).await, ["icu (\"default\")"]);
}
