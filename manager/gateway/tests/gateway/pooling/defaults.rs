//! New clients of a warm pool get the present default settings of their role and database.

use super::{PID, client, client_with, failure, pooled, until};
use crate::world::eventually;

const SHOWN: &str =
    "select current_setting('default_transaction_read_only') || ' ' || current_setting('statement_timeout')";

#[tokio::test(flavor = "multi_thread")]
async fn new_clients_get_changed_defaults_and_open_sessions_go_on() {
    let cluster = pooled(1, "").await;
    let mut old = client(&cluster).await;
    old.value("set app.n = '3'; select 1").await;
    assert_eq!(old.value(SHOWN).await, "off 0");
    let changes = [
        ("alter role app set statement_timeout = '5s'", "off 5s"),
        ("alter database postgres set default_transaction_read_only = on", "on 5s"),
    ];
    for (change, expected) in changes {
        cluster.postgres.sql(change).await;
        eventually(change, async || client(&cluster).await.value(SHOWN).await == expected).await;
    }

    // The old session has to open a backend. It keeps that one, and its own settings.
    let pid = old.value(PID).await;
    assert_eq!(old.value(SHOWN).await, "on 5s");
    assert_eq!(old.value("show app.n").await, "3");
    assert_eq!(old.value(PID).await, pid);

    // That backend must not pass for one with the defaults of the old session's login.
    let undo = "set transaction read write; alter database postgres reset all; alter role app reset all";
    cluster.postgres.sql(undo).await;
    eventually(undo, async || client(&cluster).await.value(SHOWN).await == "off 0").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clients_statement_timeout_does_not_fail_its_login() {
    // The gateway reads this catalog at a login. The lock stays until that query has outlasted the client's timeout.
    const HOLD: &str = "do $$ begin
        lock pg_event_trigger;
        while clock_timestamp() < now() + '60s' and not exists (select from pg_locks where waitstart < clock_timestamp() - '1s'::interval) loop
            perform pg_sleep(0.01);
        end loop;
    end $$";
    const HELD: &str = "select count(*) from pg_locks where relation = 'pg_event_trigger'::regclass and mode = 'AccessExclusiveLock' and granted";
    let cluster = pooled(1, "").await;
    let log_in = async {
        until(&cluster, HELD, "1").await;
        client_with(&cluster, &[("statement_timeout", "500")]).await
    };
    let (_, mut hurried) = tokio::join!(cluster.postgres.sql(HOLD), log_in);
    assert_eq!(hurried.value(SHOWN).await, "off 500ms");
    assert_eq!(failure(&hurried.query("select pg_sleep(60)").await), "57014");
}
