//! Tests the accidents whose undo could easily destroy later work, or leave old rows out.

use super::{run_beside, value};
use crate::support::Bed;
use anyhow::{Context, ensure};

struct Case {
    /// Each case has a schema of its own, which is first in the search path.
    tables: &'static str,
    /// A script for `psql`. Its first transaction is a loss.
    accident: &'static str,
    later: &'static str,
    query: &'static str,
    expected: &'static str,
    differs: bool,
}

const ROWS: &str = "select string_agg(t::text, '' order by t::text) from t";

const CASES: [Case; 13] = [
    // A narrower type would cut a later value.
    Case {
        tables: "create table t (id int primary key, price numeric(5, 2)); insert into t values (1, 1.5)",
        accident: "alter table t alter price type numeric(8, 4);",
        later: "insert into t values (2, 1.2345)",
        query: "select price from t where id = 2",
        expected: "1.2345",
        differs: true,
    },
    // The row 1 is deleted, 2 loses its old key, 3 is changed, and 4 is changed in another partition.
    Case {
        tables: "create table t (id int primary key, v int) partition by range (id); create table t1 partition of t for values from (0) to (104);
            create table t2 partition of t default; insert into t select generate_series(1, 12), 0",
        accident: "update t set id = id + 100;",
        later: "delete from t where id = 101; insert into t values (2, 7); update t set v = 1 where id in (103, 104)",
        query: "select string_agg(t::text, '' order by id) from t where id not between 6 and 12",
        expected: "(2,7)(5,0)(102,0)(103,1)(104,1)",
        differs: true,
    },
    // The accident's rows have got children by a key that is not validated, and one of them names a large object.
    Case {
        tables: "create table t (id int primary key, body oid); create table child (t int); alter table child add foreign key (t) references t not valid;
            create table gone ()",
        accident: "begin; drop table gone; insert into t values (1, null), (2, lo_from_bytea(0, 'paper')), (3, null); commit;",
        later: "insert into child values (1), (2)",
        query: "select string_agg(id || coalesce(encode(lo_get(body), 'escape'), ''), ' ' order by id) from t",
        expected: "1 2paper",
        differs: true,
    },
    // The rows are there twice without the key.
    Case {
        tables: "create table t (id int primary key); insert into t values (1), (2)",
        accident: "begin; alter table t drop constraint t_pkey; insert into t table t; commit;",
        later: "",
        query: "select count(*) from t",
        expected: "4",
        differs: true,
    },
    // A reload with older rows, and a sequence that is set back.
    Case {
        tables: "create table t (name text primary key, n int generated always as identity); insert into t select generate_series(1, 99)",
        accident: "truncate t;\ncopy t from stdin;\n1\t5\nstale\t6\n\\.\nselect setval('t_n_seq', 6);",
        later: "",
        query: "select concat_ws(' ', count(*), count(*) filter (where name = n::text), nextval('t_n_seq') > 99) from t",
        expected: "99 99 t",
        differs: false,
    },
    // The new check refuses the old values.
    Case {
        tables: "create table t (id int primary key, state text constraint known check (state = 'open')); insert into t values (1, 'open')",
        accident: "alter table t drop constraint known;\nbegin; update t set state = 'new'; alter table t add constraint known check (state = 'new'); commit;",
        later: "",
        query: ROWS,
        expected: "(1,open)",
        differs: false,
    },
    // Each row needs the unique value of the next.
    Case {
        tables: "create table t (id int primary key, place int unique); insert into t select n, n from generate_series(1, 20) n",
        accident: "update t set place = place - 1;",
        later: "",
        query: "select count(*) from t where place = id",
        expected: "20",
        differs: false,
    },
    // The table's type goes in a transaction that is no loss.
    Case {
        tables: "create type mood as enum ('fine'); create table t (id int primary key, mood mood); insert into t values (1, 'fine')",
        accident: "drop table t;\ndrop type mood;",
        later: "",
        query: ROWS,
        expected: "(1,fine)",
        differs: false,
    },
    // Another column takes the place of the dropped one.
    Case {
        tables: "create table t (id int primary key, price numeric, new int); insert into t values (1, 1.5, 2)",
        accident: "alter table t drop price;\nalter table t rename new to price;",
        later: "",
        query: "select price from t",
        expected: "1.5",
        differs: true,
    },
    // The accident's rows have got values in a column that is newer than the accident.
    Case {
        tables: "create table t (id int primary key); create table gone ()",
        accident: "begin; drop table gone; insert into t values (1), (2); commit;",
        later: "alter table t add note text; update t set note = 'paid' where id = 2",
        query: "select string_agg(t::text, '') from t where id = 2",
        expected: "(2,paid)",
        differs: true,
    },
    // The key's equality is no operator of Postgres itself.
    Case {
        tables: "create extension ltree; create table t (path ltree primary key, v int); insert into t select text2ltree('n' || n), 0 from generate_series(1, 12) n",
        accident: "update t set v = 1;",
        later: "",
        query: "select count(*) from t where v = 0",
        expected: "12",
        differs: false,
    },
    // A new parent has the key of an old one, and must not get its children.
    Case {
        tables: "create table parent (id serial primary key, name text); create table t (id int primary key, parent int references parent);
            insert into parent (name) values ('a'), ('b'); insert into t values (1, 1), (2, 2)",
        accident: "truncate parent restart identity cascade;",
        later: "insert into parent (name) values ('new'); insert into t values (3, 1)",
        query: ROWS,
        expected: "(2,2)(3,1)",
        differs: true,
    },
    // The view is there again, with the rows of the damaged table.
    Case {
        tables: "create table t (id int primary key); insert into t values (1), (2); create materialized view total as select count(*) from t",
        accident: "drop materialized view total;\ntruncate t;\ncreate materialized view total as select count(*) from t;",
        later: "",
        query: "table total",
        expected: "2",
        differs: false,
    },
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_later_work_is_lost_and_no_old_row_is_left_out_silently() -> anyhow::Result<()> {
    let (bed, mut failures) = (Bed::with_backups(1, "", "").await?, Vec::new());
    let session = bed.superuser("app", "app").await?;
    for (number, Case { tables, accident, later, query, expected, differs }) in CASES.iter().enumerate() {
        let enter = format!("set role app; set search_path = s{number};");
        let make =
            format!("{enter} create schema s{number}; {tables}; select replace(clock_timestamp()::text, ' ', 'T')");
        let since = value(&session, &format!("{make}; commit; reset role")).await?;
        run_beside(&session, "psql", &["-Xq", "-v", "ON_ERROR_STOP=1", "-f", "-"], &format!("{enter}\n{accident}"))
            .await?;
        session.batch_execute(later).await?;
        let first = bed
            .find_losses(&format!("--since {since}"))
            .await?
            .losses
            .pop()
            .with_context(|| format!("no loss: {accident}"))?;
        // A later change of a definition would count as a part of the run.
        let named = if later.starts_with("alter") { first.transaction.to_string() } else { first.id.to_string() };
        let undone = bed.recover(&format!("--undo {named}")).await.context(*accident)?;
        let found = value(&session, query).await?;
        if (found.as_str(), undone.differs) != (*expected, *differs) {
            failures.push(format!(
                "{accident}: expected {expected}, found {found}: {:?} {:?}",
                undone.left_out, undone.samples
            ));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));
    Ok(())
}
