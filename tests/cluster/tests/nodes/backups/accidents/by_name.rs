//! Tests that a recovery of named objects brings back all that their drop has taken, and leaves production alone.

use super::{column, run_beside, value};
use crate::support::{Bed, SOON};
use anyhow::{Context, ensure};

/// Runs every check, so that one failure does not hide the others.
fn all_of(results: Vec<anyhow::Result<()>>) -> anyhow::Result<()> {
    let failures = Vec::from_iter(results.into_iter().filter_map(Result::err).map(|why| format!("{why:#}")));
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}

impl Bed {
    async fn after_a_clean_script_the_keys_come_back(&self) -> anyhow::Result<()> {
        let session = self.superuser("app", "app").await?;
        let script = run_beside(&session, "pg_dump", &["--clean", "--schema-only", "-t", "orders"], "").await?;
        run_beside(&session, "psql", &["-Xq", "-f", "-"], &script).await?;
        self.run_command("cluster recover app --table orders --before-drop --as orders_old").await?;
        let parts = "select concat_ws(' ', (select count(*) from orders_old), (select count(*) from pg_index where indrelid = 'orders_old'::regclass), \
            (select count(*) from pg_attrdef where adrelid = 'orders_old'::regclass))";
        self.expect_value(parts, "30 2 1").await?;
        self.expect_output(
            "backup find app",
            &[" run ", "drop constraint", "orders_pkey of public.orders", "drop default"],
        )
        .await
    }

    async fn the_keys_and_checks_of_other_tables_come_back(&self) -> anyhow::Result<()> {
        self.sql("app", "drop table payment_early cascade; drop schema util cascade").await?;
        self.run_command("cluster recover app --table payment_early --before-drop").await?;
        self.expect_value("select count(*) from pg_constraint where conname = 'paid' and convalidated", "1").await?;
        let said = self.pgstead(&["cluster", "recover", "app", "--schema", "util", "--before-drop"]).await?;
        ensure!(
            said.code == Some(7) && said.stdout.contains("member.tier (its values come back only with"),
            "{said:?}"
        );
        self.expect_value(
            "select lowered || (select count(*) from pg_constraint where conname = 'ok') from member",
            "a@x1",
        )
        .await
    }

    async fn a_copy_gets_its_large_objects_and_no_key_to_a_live_table(&self) -> anyhow::Result<()> {
        let shop = self.superuser("app", "shop").await?;
        column(&shop, "delete from public.docs").await?;
        let found = self.run_command("backup find app --table docs").await?;
        let id = found.lines().nth(1).and_then(|line| line.split(' ').next()).context("no loss")?;
        self.run_command(&format!("cluster recover app --table docs --before {id} --as docs_old")).await?;
        ensure!(value(&shop, "select sum(length(lo_get(body))) from public.docs_old").await? == "200");
        column(&shop, "delete from public.shelf").await?;
        ensure!(
            value(&shop, "select count(*) from public.docs_old").await? == "40",
            "a delete has cascaded into the copy"
        );
        Ok(())
    }

    async fn a_new_schema_gets_the_grants_of_the_old_one(&self) -> anyhow::Result<()> {
        let prisma = self.superuser("app", "prisma").await?;
        column(&prisma, "drop schema public cascade; create schema public").await?;
        self.expect_output("cluster recover app --database prisma --schema public --before-drop", &["it is back"])
            .await?;
        ensure!(value(&prisma, "set role clerk; table public.users").await? == "1");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn whatever_a_drop_has_taken_comes_back_or_is_named() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    for statement in ["create role clerk", "create database shop owner app", "create database prisma owner app"] {
        bed.as_superuser(1, statement).await?;
    }
    let app = "create table orders (id serial primary key, mail text unique); insert into orders (mail) select generate_series(1, 30);
        create table payment (day int primary key) partition by range (day); create table payment_early partition of payment for values from (0) to (9);
        create table refund (day int constraint paid references payment); insert into payment values (1); insert into refund values (1);
        create schema util; create type util.tier as enum ('gold'); create function util.norm(text) returns text immutable return lower($1);
        create table member (mail text constraint ok check (util.norm(mail) <> ''), tier util.tier not null,
          lowered text generated always as (util.norm(mail)) stored); insert into member values ('A@x', 'gold')";
    bed.sql("app", app).await?;
    let shop = "create extension lo; set role app; create table shelf as select 1 as id; alter table shelf add primary key (id);
        create table docs (body lo, shelf int references shelf on delete cascade);
        create trigger manage before delete on docs for each row execute function lo_manage(body);
        insert into docs select lo_from_bytea(0, 'paper'), 1 from generate_series(1, 40)";
    bed.as_superuser_in(1, ("app", "shop"), shop).await?;
    bed.as_superuser_in(1, ("app", "prisma"), "create table users as select 1 as id; grant select on users to clerk")
        .await?;
    bed.take_backup().await?;
    all_of(vec![
        bed.after_a_clean_script_the_keys_come_back().await,
        bed.the_keys_and_checks_of_other_tables_come_back().await,
        bed.a_copy_gets_its_large_objects_and_no_key_to_a_live_table().await,
        bed.a_new_schema_gets_the_grants_of_the_old_one().await,
    ])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wait_for_a_lock_names_its_blocker_and_does_not_hold_up_the_writers() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    let tables = "create table plan (id int primary key, n int); insert into plan values (1, 0), (2, 0); \
        create table sub (plan int references plan); insert into sub values (1)";
    bed.sql("app", tables).await?;
    bed.sql("app", "drop table sub").await?;
    let (blocker, writer) = (bed.superuser("app", "app").await?, bed.superuser("app", "app").await?);
    let pid = value(&blocker, "begin; update public.plan set n = 1 where id = 1; select pg_backend_pid()").await?;
    bed.run_command("cluster recover app --table sub --before-drop --no-wait").await?;
    let operation = bed.client()?.table_recovery("app").await?.operation.context("it runs")?.id;
    // The load once waited for 3 s at a time, and every writer behind it.
    column(&writer, "set lock_timeout = '2500ms'").await?;
    let progress = async || {
        column(&writer, "update public.plan set n = n + 1 where id = 2").await?;
        anyhow::Ok(String::from_iter(
            bed.client()?.cluster("app-recovery").await?.findings.into_iter().map(|it| it.message),
        ))
    };
    let is_named = async || match progress().await {
        Ok(text) if !text.contains(&format!("session {pid} ")) => Err(text),
        ended => Ok(ended),
    };
    bed.wait_for("the progress names the blocker", SOON, is_named).await??;
    column(&blocker, "commit").await?;
    bed.run_command(&format!("operation wait {operation}")).await?;
    bed.expect_value("select count(*) from sub, pg_constraint where conname = 'sub_plan_fkey'", "1").await
}
