//! Tests roles, databases, extensions and passwords from the spec and from commands, also across a failover and a rollback.

use crate::rollback::snapshot;
use crate::support::{Bed, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::ConnectionParams;
use pgstead_cluster_tests::Target;

const SPEC: &str = r#"
members = 3
database = "main"
owner = "boss"

[roles.reader]
member_of = ["pg_read_all_data"]

[databases.shop]
owner = "reader"
extensions = ["plpgsql"]
"#;

async fn login(bed: &Bed, role: &str, database: &str) -> anyhow::Result<Target> {
    let asked =
        ConnectionParams { role: Some(role.to_string()), database: Some(database.to_string()), ..Default::default() };
    let connection = bed.client()?.connection_of("app", &asked).await?;
    Ok(Target::of(&connection, &connection.read_write)?)
}

/// Runs a command that changes the owner's password, and waits until the connection strings show it. The answering node may lag behind the
/// record.
async fn change_password(bed: &Bed, how: &str, input: &str) -> anyhow::Result<()> {
    let before = bed.connection("app").await?.password;
    bed.pgstead_with(&["cluster", "password", "app", how], input).await?.output()?;
    let changed = async || match bed.connection("app").await {
        Ok(now) if now.password != before => Ok(()),
        _ => Err("not yet".to_string()),
    };
    bed.wait_for("the strings have another password", SOON, changed).await
}

async fn user_and_database(target: &Target) -> anyhow::Result<String> {
    Ok(session(target).await?.query_one("SELECT current_user || '@' || current_database()", &[]).await?.get(0))
}

async fn refuses(target: &Target, code: &str) -> anyhow::Result<()> {
    match target.connect().await {
        Ok(_) => anyhow::bail!("it lets in who should be refused"),
        Err(refused) => ensure!(format!("{refused:?}").contains(code), "{refused:?}"),
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passwords_are_rotated_and_taken_over_and_survive_a_rollback() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(2).await?;
    let leaked = bed.read_write("app").await?;
    session(&leaked).await?.batch_execute("CREATE TABLE kept AS SELECT 1 AS id").await?;
    let id = snapshot(&bed, "app").await?;
    let revision = bed.client()?.cluster("app").await?.revision;
    change_password(&bed, "--rotate", "").await?;
    // A password rotation changes the Raft record twice: first to store the new password, then to note that the leader has set it in
    // Postgres and must not set it again.
    ensure!(bed.client()?.cluster("app").await?.revision >= revision + 2, "the command has ended before the rotation");
    refuses(&leaked, "28P01").await?;
    let rotated = bed.read_write("app").await?;
    // pgstead cannot learn a password that is set with SQL, so it reports a finding.
    session(&rotated).await?.batch_execute("ALTER ROLE app PASSWORD 'by hand'").await?;
    let told = bed.finding("app", "password_changed_by_sql").await?;
    ensure!(told.contains("--role app --take-over"), "{told}");
    let typed = |text: &str| format!("{text}\n");
    let take_over = ["cluster", "password", "app", "--take-over"];
    let wrong = bed.pgstead_with(&take_over, &typed("by foot")).await?;
    ensure!(!wrong.succeeded() && wrong.stderr.contains("another password"), "{wrong:?}");

    // A rollback keeps the password that was set with SQL, although pgstead has not been told that password yet. The older passwords must
    // stay invalid.
    bed.pgstead(&["cluster", "rollback", "app", "--to", &id, "--yes"]).await?.output()?;
    refuses(&leaked, "28P01").await?;
    refuses(&rotated, "28P01").await?;
    change_password(&bed, "--take-over", &typed("by hand")).await?;
    let connection = bed.connection("app").await?;
    ensure!(connection.password == "by hand", "the command printed another password");
    ensure!(user_and_database(&bed.read_write("app").await?).await? == "app@app");

    change_password(&bed, "--rotate", "").await?;
    let after = bed.read_write("app").await?;
    bed.pgstead(&["cluster", "rollback", "app", "--undo", "--yes"]).await?.output()?;
    let in_effect = async || after.connect().await.map(drop).map_err(|error| error.to_string());
    bed.wait_for("the present password holds after the rollback was undone", SOON, in_effect).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_undo_keeps_newer_rules_and_locks_dropped_roles_out() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    bed.run_command("cluster create app --members 1").await?;
    bed.run_command("role create app leaver").await?;
    let leaver = login(&bed, "leaver", "app").await?;
    let id = snapshot(&bed, "app").await?;
    bed.run_command(&format!("cluster rollback app --to {id} --yes")).await?;
    bed.run_command("role drop app leaver").await?;
    let file = "[clusters.app]\nmembers = 1\nclients.allow = [{ roles = ['leaver'], from = ['127.0.0.0/8'] }]";
    bed.pgstead_with(&["apply", "-", "--yes"], file).await?.output()?;
    bed.run_command("cluster rollback app --undo --yes").await?;
    // The command ends before the leader admits clients, so this role is among the first to try.
    let gets_in = async || match leaver.connect().await.map_err(|refused| format!("{refused:?}")) {
        Err(refused) if !refused.contains("28P01") => Err(refused),
        answer => Ok(answer.is_ok()),
    };
    ensure!(!bed.wait_for("the password is judged", SOON, gets_in).await?, "the dropped role has logged in");
    let owner = bed.read_write("app").await?;
    let is_refused = async || refuses(&owner, "28000").await.map_err(|error| error.to_string());
    bed.wait_for("the login is refused", SOON, is_refused).await?;
    Ok(())
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn roles_and_databases_are_created_from_the_spec_and_by_commands() -> anyhow::Result<()> {
        let bed = Bed::start(3).await?;
        let file = tempfile::Builder::new().suffix(".toml").tempfile()?;
        std::fs::write(&file, SPEC)?;
        let path = file.path().to_str().context("a path")?.to_string();
        bed.pgstead(&["cluster", "create", "app", "--file", &path]).await?.output()?;
        // The roles of the spec must be able to log in at once, because `cluster create` waits until they and their databases exist.
        ensure!(user_and_database(&login(&bed, "reader", "shop").await?).await? == "reader@shop");
        ensure!(user_and_database(&login(&bed, "boss", "main").await?).await? == "boss@main");

        let create = ["role", "create", "app", "reporter", "--member-of", "pg_read_all_data"];
        bed.pgstead(&create).await?.output()?;
        ensure!(bed.pgstead(&create).await?.output()?.contains("exists already"));
        bed.pgstead(&["database", "create", "app", "My-Shop", "--owner", "reporter"]).await?.output()?;
        let reporter = login(&bed, "reporter", "My-Shop").await?;
        ensure!(user_and_database(&reporter).await? == "reporter@My-Shop");
        for (args, said) in [
            (vec!["role", "drop", "app", "reader"], "take it out of the spec"),
            (vec!["database", "drop", "app", "main", "--yes"], "the cluster's own database"),
            (vec!["role", "drop", "app", "reporter"], "owner of database"),
            (vec!["role", "create", "app", "pg_mine"], "role \"pg_mine\" is not allowed"),
            (vec!["extension", "create", "app", "no_such"], "lacks extension no_such"),
            (vec!["extension", "create", "app", "plpgsql", "--database", "none"], "database \"none\" does not exist"),
            (vec!["cluster", "connection", "app", "--role", "nobody"], "--role nobody --rotate"),
            (vec!["cluster", "password", "app", "--role", "nobody", "--rotate"], "nobody"),
        ] {
            let refused = bed.pgstead(&args).await?;
            ensure!(!refused.succeeded() && refused.stderr.contains(said), "{args:?}: {refused:?}");
        }

        // A spec with a missing owner is refused. Removing a database from the spec does not drop it.
        let less = SPEC.split("[databases.shop]").next().context("a part")?;
        std::fs::write(&file, format!("{less}\n[databases.shop]\nowner = \"nobody\"\n"))?;
        let refused = bed.pgstead(&["cluster", "update", "app", "--file", &path]).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains("role \"nobody\" does not exist"), "{refused:?}");
        std::fs::write(&file, format!("{less}\n[databases]\n"))?;
        bed.pgstead(&["cluster", "update", "app", "--file", &path]).await?.output()?;
        ensure!(user_and_database(&login(&bed, "reader", "shop").await?).await? == "reader@shop");
        bed.pgstead(&["database", "drop", "app", "shop", "--yes", "--force"]).await?.output()?;

        // The changes to roles and databases were acknowledged commits, so the next leader must have them.
        bed.crash_leader("app").await?;
        ensure!(user_and_database(&reporter).await? == "reporter@My-Shop");
        let listed = bed.pgstead(&["database", "list", "app"]).await?.output()?;
        ensure!(listed.contains("My-Shop") && !listed.contains("shop "), "{listed}");
        Ok(())
    }
}
