//! Tests `pgstead apply` and `pgstead export` with a real Postgres that checks the settings.

use crate::support::{Bed, SOON, session};
use anyhow::ensure;

const FILE: &str = "[projects.shop]\nclusters = 1\n[clusters.cart]\nproject = 'shop'\nmembers = 1\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_creates_changes_and_prunes_a_cluster_and_its_export_changes_nothing() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    let client = bed.client()?;
    let apply =
        async |file: &str, options: &[&str]| bed.pgstead_with(&[&["apply", "-"][..], options].concat(), file).await;
    for (more, says) in [("settings = { work_mem = 'much' }", "work_mem"), ("[clusters.wide]", "cluster wide")] {
        let refused = apply(&format!("{FILE}{more}"), &["--yes"]).await?;
        ensure!(!refused.succeeded() && refused.stderr.contains(says), "{refused:?}");
    }
    ensure!(client.clusters().await?.is_empty() && client.projects().await?.len() == 1, "a refused file had an effect");

    // The second command finds the creation running or done, and waits for it.
    apply(FILE, &["--yes", "--no-wait"]).await?.output()?;
    apply(FILE, &[]).await?.output()?;
    ensure!(client.operations().await?.iter().all(|operation| operation.ended()));

    let changed = format!("{FILE}settings = {{ max_connections = 77 }}");
    ensure!(apply(&changed, &["--check"]).await?.code == Some(7));
    let shown = apply(&changed, &["--yes", "--restart", "now"]).await?.output()?;
    ensure!(shown.contains("-> 77 (needs a restart)"), "{shown}");
    let row = session(&bed.read_write("cart").await?).await?.query_one("SHOW max_connections", &[]).await?;
    ensure!(row.get::<_, &str>(0) == "77");

    let exported = bed.pgstead(&["export"]).await?.output()?;
    ensure!(!exported.contains(&bed.connection("cart").await?.password), "the export has the password");
    let operations = client.operations().await?.len();
    let again = apply(&exported, &["--prune"]).await?.output()?;
    ensure!(again.contains("nothing to change") && client.operations().await?.len() == operations, "{again}");

    apply("[projects.shop]\nclusters = 1", &["--yes", "--prune"]).await?.output()?;
    ensure!(client.cluster("cart").await?.deleted_until.is_some());
    Ok(())
}

/// Postgres' own account of a role.
const IN_EFFECT: &str = "SELECT concat_ws(' ', rolcanlogin, rolcreatedb, rolconnlimit,
    ARRAY(SELECT roleid::regrole::text FROM pg_auth_members WHERE member = r.oid ORDER BY 1)) FROM pg_roles r WHERE rolname = $1";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_file_leaves_the_rights_that_it_would_give_alone() -> anyhow::Result<()> {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    let bed = Bed::start(1).await?;
    bed.run_command("cluster create app --members 1").await?;
    let options = |file: u32| {
        let has = |key: &&str| BuildHasherDefault::<DefaultHasher>::default().hash_one((file, key)) & 1 == 1;
        let groups = Vec::from_iter(["pg_read_all_data", "pg_write_all_data", "pg_monitor"].into_iter().filter(has));
        let keys = Vec::from_iter(["login = false", "createdb = true", "connection_limit = 5"].into_iter().filter(has));
        format!("revoke_removed = true\nmember_of = {groups:?}\n{}", keys.join("\n"))
    };
    for file in 0..6 {
        // `clerk` has had all earlier files. The other role has only this one.
        let (options, fresh) = (options(file), format!("fresh{file}"));
        let text = format!(
            "[clusters.app]\nmembers = 1\n[clusters.app.roles.clerk]\n{options}\n[clusters.app.roles.{fresh}]\n{options}"
        );
        let plan = bed.pgstead_with(&["apply", "-", "--yes", "--accept-loss"], &text).await?.output()?;
        ensure!(file == 0 || plan.contains("the role stays"), "{plan}");
        let postgres = bed.superuser("app", "app").await?;
        let found = async |role: &str| anyhow::Ok(postgres.query_one(IN_EFFECT, &[&role]).await?.get::<_, String>(0));
        assert_eq!(found("clerk").await?, found(&fresh).await?, "{text}");
    }
    Ok(())
}

/// Postgres' own account of a cluster's settings, and of its databases with their owners.
const ALL_IN_EFFECT: &str = "SELECT concat_ws(' ', current_setting('work_mem'), current_setting('random_page_cost'),
    current_setting('lock_timeout'), ARRAY(SELECT datname || ':' || datdba::regrole FROM pg_database ORDER BY 1))";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_file_leaves_the_databases_and_settings_that_it_would_give_alone() -> anyhow::Result<()> {
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    let bed = Bed::start(1).await?;
    let section = |cluster: &str, file: u32| {
        let luck = |key: &str| BuildHasherDefault::<DefaultHasher>::default().hash_one((file, key));
        let settings = ["work_mem = '9MB'", "random_page_cost = 1.5", "lock_timeout = '7s'"];
        let settings = Vec::from_iter(settings.into_iter().filter(|setting| luck(setting) & 1 == 1)).join(", ");
        let owned =
            |name: &str| format!("databases.{name}.owner = '{}'", ["app", "ann", "bob"][luck(name) as usize % 3]);
        let (roles, databases) = ("roles.ann = {}\nroles.bob = {}", ["shop", "stock"].map(owned).join("\n"));
        format!(
            "[clusters.{cluster}]\nmembers = 1\nmemory = '512MB'\nsettings = {{ {settings} }}\n{roles}\n{databases}\n"
        )
    };
    let mut seen = std::collections::BTreeSet::new();
    for file in 0..4 {
        // `old` has had all earlier files. The other cluster has only this one.
        let fresh = format!("fresh{file}");
        let text = section("old", file) + &section(&fresh, file);
        bed.pgstead_with(&["apply", "-", "--yes", "--accept-loss"], &text).await?.output()?;
        let found = async |cluster: &str| {
            let row = session(&bed.read_write(cluster).await?).await?.query_one(ALL_IN_EFFECT, &[]).await?;
            anyhow::Ok(row.get::<_, String>(0))
        };
        let wanted = found(&fresh).await?;
        assert_eq!(found("old").await?, wanted, "{text}");
        seen.insert(wanted);
    }
    ensure!(seen.len() > 2, "the files are too alike: {seen:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_matches_only_if_it_is_in_effect_and_takes_nothing_over_unasked() -> anyhow::Result<()> {
    let bed = Bed::start(1).await?;
    bed.run_command("cluster create app --members 1").await?;
    let apply = async |more: &str, option: &str| {
        bed.pgstead_with(&["apply", "-", option], &format!("[clusters.app]\nmembers = 1\n{more}")).await
    };
    bed.pgstead(&["role", "create", "app", "intern"]).await?.output()?;
    for more in ["roles.intern.member_of = ['pg_write_all_data']", "databases.app.owner = 'intern'"] {
        let said = apply(more, "--yes").await?;
        ensure!(said.stderr.contains("need --accept-loss"), "{said:?}");
    }
    let monitors = "roles.probe.member_of = ['pg_monitor']";
    apply(monitors, "--yes").await?.output()?;
    // The leader's own check may restore the membership first.
    let is_seen = async || {
        let revoke = async {
            anyhow::Ok(bed.superuser("app", "app").await?.batch_execute("REVOKE pg_monitor FROM probe").await?)
        };
        revoke.await.map_err(|error| error.to_string())?;
        let said = apply(monitors, "--check").await.map_err(|error| error.to_string())?;
        if said.code == Some(7) && said.stdout.contains("role probe has other") { Ok(()) } else { Err(said.stdout) }
    };
    bed.wait_for("the check sees the revoked membership", SOON, is_seen).await?;
    let check_says = async |more: &str, code: i32, text: &str| {
        let is_said = async || {
            let said = apply(more, "--check").await.map_err(|error| error.to_string())?;
            if said.code == Some(code) && said.stdout.contains(text) { Ok(()) } else { Err(said.stdout) }
        };
        bed.wait_for(text, SOON, is_said).await
    };
    let postgres = bed.superuser("app", "app").await?;
    postgres.batch_execute("GRANT pg_monitor TO probe").await?;
    apply("roles.probe = {}", "--yes").await?.output()?;
    check_says("roles.probe = {}", 7, "does not give: the membership in pg_monitor").await?;
    postgres.batch_execute("REVOKE pg_monitor FROM probe").await?;
    check_says("roles.probe = {}", 0, "matches the file").await?;

    let connections = "settings.max_connections = 120";
    apply(connections, "--yes").await?.output()?;
    check_says(connections, 7, "take effect after a restart").await?;
    apply(connections, "--restart=now").await?.output()?;
    let row = session(&bed.read_write("app").await?).await?.query_one("SHOW max_connections", &[]).await?;
    ensure!(row.get::<_, &str>(0) == "120");
    check_says(connections, 0, "matches the file").await?;
    let update = "cluster update app --set max_connections=130";
    bed.run_command(update).await?;
    bed.finding("app", "restart_needed").await?;
    bed.expect_output(&format!("{update} --restart now"), &["is restarted"]).await?;
    ensure!(bed.sql("app", "SHOW max_connections").await? == "130");
    check_says("settings.max_connections = 130", 0, "matches the file").await?;
    bed.expect_output(&format!("{update} --restart now"), &["nothing changed"]).await?;

    let broken = apply("settings = { 'app.jwt_secret' = 'MARK }", "--check").await?;
    ensure!(broken.stderr.contains("line 3") && !broken.stderr.contains("MARK"), "{broken:?}");
    let typo = "databases.stock.owner = 'typo'";
    ensure!(!apply(typo, "--yes").await?.succeeded());
    bed.finding("app", "objects_refused").await?;
    for option in ["--yes", "--check"] {
        let said = apply(typo, option).await?;
        ensure!(!said.succeeded() && said.stdout.contains("role \"typo\" does not exist"), "{said:?}");
    }
    Ok(())
}
