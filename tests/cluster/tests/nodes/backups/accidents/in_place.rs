//! Tests `cluster recover --undo`: conflicts, constraints, users' code, small losses, and a failover within the accident.

use super::{column, value};
use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_api::view::TableRecoveryView;

const SHOP: &str = "create table org (id int primary key); insert into org select generate_series(1, 20);
    create table member (id int primary key, org int references org on delete cascade, mail text unique, fired int default 0);
    insert into member select n, 1 + n % 20, n || '@x' from generate_series(1, 100) n;
    create table badge (id int primary key, member int references member on delete cascade); insert into badge select id, id from member;
    create function fire() returns trigger language plpgsql as 'begin new.fired = new.fired + 1; return new; end';
    create trigger fire before insert or update on member for each row execute function fire(); alter table member enable always trigger fire";

fn counts(view: &TableRecoveryView) -> String {
    let line = view
        .rows
        .iter()
        .map(|it| format!("{} {} {} {} {}", it.table, it.inserted, it.updated, it.deleted, it.conflicts));
    Vec::from_iter(line).join(", ").replace("public.", "")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn later_work_stays_and_an_undo_can_be_undone() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.sql("app", SHOP).await?;
    let accident =
        "delete from member where id <= 50; update member set mail = mail || '!'; insert into org values (21), (22)";
    let xid = bed.commit(accident).await?;
    // The key of 1 and the mail of 2 are taken, and 3 loses its organisation. 63 goes with that, and 51 is changed. 22 gets a member.
    let later = "insert into member values (1, 1, 'new@x'), (200, 22, '2@x'); delete from org where id = 4; update member set org = 1 where id = 51";
    bed.sql("app", later).await?;
    let state = "select md5(concat((select string_agg(m::text, '' order by id) from member m), (select sum(id) from badge), (select sum(id) from org)))";
    let damaged = bed.sql("app", state).await?;

    let shown =
        ["it would come back, except", "stays, because a newer row has its key", "1@x", "new@x", "Nothing was changed"];
    bed.expect_output(&format!("cluster recover app --undo {xid} --dry-run"), &shown).await?;
    bed.expect_value(state, &damaged).await?;
    let undone = bed.recover(&format!("--undo {xid}")).await?;
    ensure!(counts(&undone) == "badge 45 0 0 5, member 45 47 0 8, org 0 0 1 1", "{undone:#?}");
    let causes = Vec::from_iter(undone.samples.iter().filter_map(|sample| sample.why.as_deref())).join("\n");
    for cause in [
        "changed since",
        "deleted since",
        "member_mail_key",
        "member_org_fkey",
        "badge_member_fkey",
        "refers to it",
        "has not come back",
    ] {
        ensure!(causes.contains(cause), "no conflict has the cause {cause}: {causes}");
    }
    let facts = "select concat_ws(' ', sum(fired), count(*) filter (where mail like '%!'), count(*) filter (where org not in (table org)), \
        (select count(*) from badge where member not in (select id from member)), (select tgenabled from pg_trigger where tgname = 'fire')) from member";
    bed.expect_value(facts, "4 1 0 0 A").await?;

    let again = bed.recover(&format!("--undo {xid} --again")).await?;
    ensure!(counts(&again) == "badge 0 0 0 5, member 0 0 0 8, org 0 0 0 1", "{again:#?}");
    let back =
        bed.recover(&format!("--undo {}", undone.transaction.context("the undo names its transaction")?)).await?;
    ensure!(!back.differs, "{back:#?}");
    bed.expect_value(state, &damaged).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_row_is_found_and_a_table_without_a_key_gets_a_copy() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.sql("app", &format!("{SHOP}; create table visits as select generate_series(1, 30) % 3 as page")).await?;
    let since = bed.insert(1).await?;
    bed.sql("app", "delete from badge where id = 7").await?;
    let xid = bed.commit("delete from visits where page = 0").await?;
    ensure!(bed.find_losses("--table badge").await?.losses.is_empty(), "one row is listed by default");
    let found = bed.find_losses(&format!("--table badge --since {since} --min-rows 1")).await?.losses;
    let [loss] = &found[..] else { anyhow::bail!("expected one loss, found {found:?}") };
    let undone = bed.recover(&format!("--undo {}", loss.id)).await?;
    ensure!(counts(&undone) == "badge 1 0 0 0" && !undone.differs, "{undone:#?}");

    let copied = bed.recover(&format!("--undo {xid}")).await?;
    ensure!(copied.differs && copied.left_out[0].name.starts_with("public.visits (it has no key"), "{copied:#?}");
    bed.expect_value(
        &format!("select (select count(*) from visits) || ' ' || count(*) from visits_before_{xid}"),
        "20 10",
    )
    .await?;

    // Another recovery and a dry run have come between the undo and its repetition.
    let repeated = format!("cluster recover app --undo {}", loss.id);
    bed.run_command(&format!("{repeated} --dry-run")).await?;
    bed.expect_refusal(&repeated, "was already undone").await?;
    bed.expect_output(&format!("{repeated} --again"), &["no row needed a change"]).await?;

    let xid = bed.commit("alter table badge rename member to owner; update badge set owner = 1").await?;
    let renamed = bed.recover(&format!("--undo {xid}")).await?;
    ensure!(
        renamed.left_out.iter().any(|one| one.name.contains("member (the accident has renamed it")),
        "{renamed:#?}"
    );
    let mut advice = renamed.left_out.iter().flat_map(|one| &one.sql);
    ensure!(
        !advice.any(|sql| ["ADD member", "DROP", "CREATE TABLE"].iter().any(|it| sql.contains(it))),
        "{renamed:#?}"
    );

    bed.as_superuser(1, "create database gone").await?;
    bed.as_superuser(1, "drop database gone").await?;
    let dropped = bed.find_losses("--database gone").await?.losses.pop().context("the drop is not listed")?.id;
    for (options, why) in [
        (format!("--undo {dropped}"), "it has dropped the whole database"),
        ("--undo 4000000".into(), "no commit of transaction 4000000"),
        ("--undo 4000000".into(), "`pgstead backup find` lists"),
        ("--undo orders".into(), "is not the id of a loss"),
        (format!("--undo {xid} --table visits"), "cannot be used with"),
    ] {
        bed.expect_refusal(&format!("cluster recover app {options}"), why).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_function_runs_only_as_its_owner_and_cannot_escape_triggers() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    // The planner evaluates the constant call in the index of each query on the table.
    let tables = "create table orders_to_run (statement text); create table other (n int);
        create function run() returns void language plpgsql as $$ declare one text; begin
          if current_user <> 'app' then raise 'it runs as %', current_user; end if;
          for one in table public.orders_to_run loop execute one; end loop; end $$;
        create function seen(int) returns int immutable language plpgsql as 'begin perform public.run(); return $1; end';
        create table kept (id int primary key check (seen(id) > 0)); create index on kept ((id + seen(1))); insert into kept values (1), (2)";
    bed.sql("app", tables).await?;
    let xid = bed.commit("delete from kept where id = 1").await?;
    for (statement, why) in
        [("reset role", "security-restricted"), ("insert into public.other values (1)", "writes to table public.other")]
    {
        bed.sql("app", &format!("delete from orders_to_run; insert into orders_to_run values ('{statement}')")).await?;
        bed.expect_refusal(&format!("cluster recover app --undo {xid}"), why).await?;
    }
    bed.sql("app", "delete from orders_to_run").await?;
    ensure!(counts(&bed.recover(&format!("--undo {xid}")).await?) == "kept 1 0 0 0");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_column_comes_back_across_a_failover_and_a_backup_within_its_transaction() -> anyhow::Result<()> {
    let bed = Bed::with_backups(3, "", "").await?;
    bed.sql("app", SHOP).await?;
    bed.crash_leader("app").await?;
    bed.wait_healthy("app", LATER).await?;
    let accident = bed.superuser("app", "app").await?;
    let xid = value(&accident, "begin; delete from public.badge where id > 90; select pg_current_xact_id()").await?;
    bed.take_backup().await?;
    column(&accident, "alter table public.member drop mail; commit").await?;
    bed.sql("app", "update member set org = 2 where id = 5; insert into member values (101, 1)").await?;
    bed.expect_output("backup find app --table member", &["drop column", "mail of public.member"]).await?;
    bed.crash_leader("app").await?;
    bed.wait_healthy("app", LATER).await?;

    let undone = bed.recover(&format!("--undo {xid}")).await?;
    ensure!(counts(&undone) == "badge 10 0 0 0, member 0 100 0 0", "{undone:#?}");
    let [moved] = &undone.left_out[..] else { anyhow::bail!("expected one difference: {undone:#?}") };
    ensure!(moved.name.contains("another order"), "{moved:?}");
    let facts = "select concat_ws(' ', count(*) filter (where mail = id || '@x'), count(*), min(org) filter (where id = 5), \
        to_regclass('member_mail_key')) from member";
    bed.expect_value(facts, "100 101 2 member_mail_key").await
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_script_of_several_transactions_is_undone_in_place() -> anyhow::Result<()> {
        let bed = Bed::with_backups(1, "", "").await?;
        bed.sql("app", SHOP).await?;
        let session = bed.superuser("app", "app").await?;
        let script = [
            "set search_path = public; alter table member drop constraint member_pkey cascade",
            "insert into member values (101, 1, 'between@x')",
            "update org set id = id where id = 20",
            "truncate member",
            "drop table badge",
            "insert into member values (102, 1, 'later@x')",
        ];
        for transaction in script {
            column(&session, transaction).await?;
        }
        let run = bed.find_losses("").await?.losses.remove(0).run.context("the drop is in no run")?;
        ensure!(run.transactions == 3, "{run:?}");
        let undone = bed.recover(&format!("--undo {}", run.id)).await?;
        ensure!(counts(&undone) == "badge 100 0 0 0, member 101 0 0 0" && !undone.differs, "{undone:#?}");
        ensure!(undone.notes.iter().any(|note| note.name.starts_with("org (other transactions")), "{undone:#?}");
        let keys =
            "select count(*) from pg_constraint where conname in ('member_pkey', 'badge_member_fkey') and convalidated";
        bed.expect_value(&format!("select ({keys}) || ' ' || count(*) from member"), "2 102").await
    }
}
