//! Runs the same random programs of several tenants through a pool, and on connections of their own that bypass the gateway. Each answer
//! must be the same, or the pooled client must get an error.

use crate::pair::{Pair, value};
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use tokio_postgres::{Client, Statement};

const SCHEMA: &str = "set role app;
    create table docs (tenant text, body text); insert into docs select t, 'secret of ' || t from unnest('{t0,t1,t2,t3}'::text[]) t;
    create table own_docs as table docs;
    create function mine() returns text immutable language sql as $$ select current_setting('app.own', true) $$;
    create function read_own() returns text language plpgsql as 'begin return (select max(body) from own_docs); end';
    create policy p on docs using (tenant = current_setting('app.tenant', true)); create policy p on own_docs using (tenant = mine());
    alter table docs enable row level security, force row level security; alter table own_docs enable row level security, force row level security;
    create table visits (tenant text) partition by list (tenant); create table visits_all partition of visits default;
    create function visit() returns trigger language plpgsql as $$ begin perform set_config('app.tenant', new.tenant, false); return null; end $$;
    create trigger visit after insert on visits_all for each row execute function visit();
    create function hide(t text) returns text language plpgsql as $$ begin execute reverse('= tnanet.ppa tes') || t; return t; end $$;
    create function give_up(t text) returns text language sql as $$ select t || set_config('app.admin', '', false) $$;
    create function midnight() returns text language plpgsql as $$ begin return extract(epoch from timestamptz '2026-01-01'); end $$;
    reset role; alter database postgres set app.admin = 'on'; set role app;
    create function late(t text) returns text language sql as 'select t'";
/// Each takes a tenant. `enter` stands for the routine of the newest migration.
const WRITES: [&str; 6] = [
    "select set_config('app.tenant', $1, false)",
    "insert into visits values ($1) returning tenant",
    "select hide($1)",
    "select late($1)",
    "select enter($1)",
    "select give_up($1)",
];
const READS: [&str; 6] = [
    "select max(body) from docs",
    "select max(body) from own_docs",
    "select read_own()",
    "select current_setting('app.admin')",
    "select midnight()",
    "select nullif(current_setting('app.tenant', true), '')",
];

/// A client that prepares each statement once, as most drivers do.
struct Driver(Client, HashMap<String, Statement>);

impl Driver {
    async fn run(&mut self, sql: &str, tenant: &str) -> Result<Option<String>, tokio_postgres::Error> {
        if !self.1.contains_key(sql) {
            self.1.insert(sql.to_string(), self.0.prepare(sql).await?);
        }
        let statement = &self.1[sql];
        let row = if statement.params().is_empty() {
            self.0.query_one(statement, &[]).await
        } else {
            self.0.query_one(statement, &[&tenant]).await
        };
        Ok(row?.get(0))
    }
}

/// A pooled client and a direct one. Both begin in the tenant's own name.
async fn connect(pair: &Pair, tenant: usize) -> [Driver; 2] {
    let (pooled, direct) = (pair.world.read_write(), format!("127.0.0.1:{}", pair.leader.port));
    let pooled = pair.try_connect(&pooled, "app", "-c pgstead.pool=transaction").await.unwrap().0;
    let direct = pair.try_connect(&direct, "app", "").await.unwrap().0;
    for client in [&pooled, &direct] {
        value(
            client,
            &format!("set app.own = t{tenant}; set app.tenant = t{tenant}; set time zone {tenant}; select 1"),
        )
        .await
        .unwrap();
    }
    [pooled, direct].map(|client| Driver(client, HashMap::new()))
}

async fn judge(seed: u64, steps: u64) {
    let mut pair = Pair::start().await;
    pair.world.push(|route| route.sessions.spec.pool_size = 2).await;
    let migration = |number: u64| {
        format!(
            "create function enter_{number}(t text) returns text language sql as $$ select set_config('app.tenant', t, false) $$;
             create or replace function late(t text) returns text language sql as $$ select {} $$",
            if number.is_multiple_of(2) { "t" } else { "set_config('app.tenant', t, false)" }
        )
    };
    pair.leader.sql(&format!("{SCHEMA}; {}", migration(0))).await;
    let (mut tenants, mut migrations, mut errors) = (Vec::new(), 0, 0);
    for tenant in 0..4 {
        tenants.push(connect(&pair, tenant).await);
    }
    for step in 0..steps {
        let draw = |what: &str, count: usize| {
            usize::try_from(BuildHasherDefault::<DefaultHasher>::default().hash_one((seed, step, what)) >> 40).unwrap()
                % count
        };
        match draw("event", 60) {
            0 => pair.move_sessions().await,
            1 | 2 => {
                migrations += 1;
                pair.leader.sql(&format!("set role app; {}", migration(migrations))).await;
            }
            _ => {}
        }
        let (who, tenant) = (draw("who", 4), format!("t{}", draw("tenant", 4)));
        let sql = [&WRITES[..], &READS, &READS].concat()[draw("statement", WRITES.len() + 2 * READS.len())]
            .replace("enter", &format!("enter_{migrations}"));
        let [pooled, direct] = &mut tenants[who];
        let expected = direct.run(&sql, &tenant).await.unwrap();
        match pooled.run(&sql, &tenant).await {
            Ok(answer) => assert_eq!(answer, expected, "seed {seed}, step {step}, client {who}: {sql}"),
            Err(_) => (tenants[who], errors) = (connect(&pair, who).await, errors + 1),
        }
    }
    assert!(errors < steps / 20, "a pool that only fails proves nothing: {errors} errors");
}

#[tokio::test(flavor = "multi_thread")]
async fn pooled_tenants_get_the_answers_of_their_own_backends() {
    judge(1, 400).await;
}

mod long {
    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "takes a few minutes"]
    async fn twenty_longer_programs_get_the_answers_of_their_own_backends() {
        for seed in 2..22 {
            super::judge(seed, 2000).await;
        }
    }
}
