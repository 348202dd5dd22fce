//! Commits whose wait for acknowledgement was cancelled, on a Postgres that waits for a standby which is not there. Postgres
//! calls each of them a success; no client may hear of it.

use crate::cancels::waits_for;
use crate::postgres::Postgres;
use crate::raw::{Message, Raw};
use crate::world::{World, code, eventually, soon};
use pgstead_gateway::processes::{Slot, cancel_backend};
use rustix::process::{Pid, Signal, kill_process};
use tokio_postgres::Client;

const WRITE: &str = "insert into t values (1)";
/// So that Postgres does not even warn of it.
const QUIET: &str = "set client_min_messages = error";

struct Unacknowledged {
    world: World,
    _postgres: Postgres,
    observer: Client,
}

/// A backend that stands still until this is dropped.
struct Paused(Pid);

impl Drop for Paused {
    fn drop(&mut self) {
        let _ = kill_process(self.0, Signal::CONT);
    }
}

impl Unacknowledged {
    async fn new() -> Self {
        let mut world = World::new().await;
        let postgres = Postgres::start_with(&world.certificates, &["max_prepared_transactions=2"]).await;
        world.lead(Some(postgres.endpoint())).await;
        let (observer, _) = world.connect(&world.read_write()).await.unwrap();
        let mut raw = Raw::connect(&world, &world.read_write()).await;
        for sql in [
            "create table t (i int)",
            "create function write() returns int language sql as 'insert into t values (1) returning i'",
            "create procedure write_and_commit() language plpgsql as 'begin perform write(); commit; end'",
        ] {
            observer.simple_query(sql).await.unwrap();
            assert_eq!(raw.query(sql).await.len(), 2, "{sql}");
        }
        for sql in ["alter system set synchronous_standby_names = 'nobody'", "select pg_reload_conf()"] {
            observer.simple_query(sql).await.unwrap();
        }
        eventually("the setting is in force", async || {
            observer.query_one("show synchronous_standby_names", &[]).await.unwrap().get::<_, String>(0) == "nobody"
        })
        .await;
        // Backends wait only once the checkpointer has reloaded as well and said so in shared memory, which it does before
        // it takes up a checkpoint.
        observer.simple_query("checkpoint").await.unwrap();
        Self { world, _postgres: postgres, observer }
    }

    /// What a session that says these messages hears after its wait was cancelled. It must be over then.
    async fn cancelled(&self, mut raw: Raw, messages: &[(u8, Vec<u8>)]) -> Vec<Message> {
        let messages: Vec<(u8, &[u8])> = messages.iter().map(|(kind, body)| (*kind, body.as_slice())).collect();
        raw.say(&messages).await;
        let paused = self.pause_waiting_backend().await;
        raw.cancel().await;
        drop(paused);
        let heard = raw.hear_until_ready().await;
        assert_eq!(raw.hear().await, None, "the session goes on after {heard:?}");
        heard
    }

    /// Postgres may signal a backend twice for one cancel: as a process, and as a process group. A backend that runs in
    /// between cancels its wait and then its statement, so there is no success to withhold. A paused one gets both signals as one.
    async fn pause_waiting_backend(&self) -> Paused {
        waits_for(&self.observer, "SyncRep").await;
        let sql = "select pid from pg_stat_activity where wait_event = 'SyncRep'";
        let pid: i32 = self.observer.query_one(sql, &[]).await.unwrap().get(0);
        let paused = Paused(Pid::from_raw(pid).unwrap());
        kill_process(paused.0, Signal::STOP).unwrap();
        let is_paused = async || std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap().contains(") T ");
        eventually("the backend is paused", is_paused).await;
        paused
    }

    /// A session to which Postgres tells no warnings, after these statements.
    async fn quiet(&self, setup: &[&str]) -> Raw {
        self.session(&[&[QUIET], setup].concat()).await
    }

    async fn session(&self, setup: &[&str]) -> Raw {
        let mut raw = Raw::connect(&self.world, &self.world.read_write()).await;
        for sql in setup {
            let heard = raw.query(sql).await;
            assert!(
                heard.last().unwrap().kind == b'Z' && heard.iter().all(|message| message.kind != b'E'),
                "{sql}: {heard:?}"
            );
        }
        raw
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_whose_wait_was_cancelled_is_never_a_success() {
    let unacknowledged = Unacknowledged::new().await;
    // One by one: what is set in a transaction block ends with it.
    let (quiet, block, written) = (&[QUIET][..], &[QUIET, "begin"][..], &[QUIET, "begin", WRITE][..]);
    for (setup, statement) in [
        (&[][..], WRITE),
        (quiet, WRITE),
        (quiet, "prepared insert into t values (1)"),
        (quiet, "select write()"),
        (quiet, "call write_and_commit()"),
        (quiet, "do $$ begin perform write(); commit; end $$"),
        (quiet, "select write(); set geqo = on"),
        (quiet, "begin; select write(); commit; select 1"),
        (written, "commit"),
        (written, "commit and chain"),
        (written, "prepare transaction 'one'"),
        (quiet, "commit prepared 'one'"),
        (block, "rollback; insert into t values (1)"),
        (written, "rollback; select write(); select 1"),
        (block, "rollback; begin; insert into t values (1); commit"),
    ] {
        let request = match statement.strip_prefix("prepared ") {
            Some(sql) => [execute(sql), vec![(b'S', Vec::new())]].concat(),
            None => vec![(b'Q', format!("{statement}\0").into_bytes())],
        };
        let heard = unacknowledged.cancelled(unacknowledged.session(setup).await, &request).await;
        assert!(heard.last().is_some_and(|last| last.is_error("08007")), "{setup:?}, {statement}: {heard:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_procedure_that_is_cancelled_again_after_its_commit_ends_in_an_error() {
    let unacknowledged = Unacknowledged::new().await;
    let mut raw = unacknowledged.quiet(&[]).await;
    raw.say(&[(b'Q', b"do $$ begin perform write(); commit; perform pg_sleep(600); end $$\0")]).await;
    let paused = unacknowledged.pause_waiting_backend().await;
    raw.cancel().await;
    drop(paused);
    waits_for(&unacknowledged.observer, "PgSleep").await;
    raw.cancel().await;
    let heard = raw.hear_until_ready().await;
    assert!(heard[0].is_error("57014") && heard.iter().all(|message| message.kind != b'C'), "{heard:?}");
}

/// Parse, Bind and Execute of a statement, without a Sync.
fn execute(sql: &str) -> Vec<(u8, Vec<u8>)> {
    let parse = [b"\0", sql.as_bytes(), b"\0\0\0"].concat();
    vec![(b'P', parse), (b'B', vec![0; 8]), (b'E', vec![0; 5])]
}

#[tokio::test(flavor = "multi_thread")]
async fn no_pipeline_call_or_copy_hides_a_cancelled_wait() {
    let unacknowledged = Unacknowledged::new().await;
    let sync = || vec![(b'S', Vec::new())];
    let check = |what: &str, heard: Vec<Message>| {
        assert!(heard.last().is_some_and(|last| last.is_error("08007")), "{what}: {heard:?}");
    };
    for (setup, statements) in
        [(&["begin"][..], &["rollback", WRITE][..]), (&[], &[WRITE, "select 1"]), (&[], &["select write()"])]
    {
        let raw = unacknowledged.quiet(setup).await;
        let pipeline: Vec<_> = statements.iter().flat_map(|sql| execute(sql)).chain(sync()).collect();
        check(&statements.join(", "), unacknowledged.cancelled(raw, &pipeline).await);
    }

    // Commits what was flushed but never synced.
    let mut raw = unacknowledged.quiet(&[]).await;
    for (kind, body) in execute(WRITE).into_iter().chain([(b'H', Vec::new())]) {
        raw.say(&[(kind, &body)]).await;
    }
    while raw.hear().await.expect("the session goes on").kind != b'C' {}
    check("an empty query", unacknowledged.cancelled(raw, &[(b'Q', vec![0])]).await);

    let mut raw = unacknowledged.quiet(&[]).await;
    raw.say(&[(b'Q', b"copy t from stdin\0")]).await;
    assert_eq!(raw.hear().await.unwrap().kind, b'G');
    check("a copy", unacknowledged.cancelled(raw, &[(b'd', b"1\n".to_vec()), (b'c', Vec::new())]).await);

    let mut raw = unacknowledged.quiet(&[]).await;
    let answer = raw.query("select 'write'::regproc::oid::int").await;
    let row = answer.iter().find(|message| message.kind == b'D').expect("a row");
    // One column, with its length before it.
    let function: u32 = std::str::from_utf8(&row.body[6..]).unwrap().parse().unwrap();
    let call = [&function.to_be_bytes()[..], &[0; 6]].concat();
    check("a function call", unacknowledged.cancelled(raw, &[(b'F', call)]).await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_cancelled_by_another_session_is_seen_by_its_warning() {
    let Unacknowledged { world, observer, _postgres } = Unacknowledged::new().await;
    let (client, _task) = world.connect(&world.read_write()).await.unwrap();
    let cancel = async {
        waits_for(&observer, "SyncRep").await;
        let sql = "select pg_cancel_backend(pid) from pg_stat_activity where wait_event = 'SyncRep'";
        observer.simple_query(sql).await.unwrap();
    };
    let (result, ()) = soon("the wait is cancelled", async { tokio::join!(client.simple_query(WRITE), cancel) }).await;
    assert_eq!(code(&result.unwrap_err()), "08007");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_cancelled_by_an_operator_is_no_success_even_without_the_warning() {
    let unacknowledged = Unacknowledged::new().await;
    let (route, state_dir) = (&unacknowledged.world.routes.clusters[0], &unacknowledged.world.options.state_dir);
    let member = route.leader.as_ref().unwrap().member;
    let mut raw = unacknowledged.quiet(&[]).await;
    raw.say(&[(b'Q', format!("{WRITE}\0").as_bytes())]).await;
    let paused = unacknowledged.pause_waiting_backend().await;
    let pid = paused.0.as_raw_nonzero().get().unsigned_abs();
    assert!(!cancel_backend(state_dir, Slot::default(), route.cluster, member, 0).await.unwrap());
    assert!(cancel_backend(state_dir, Slot::default(), route.cluster, member, pid).await.unwrap());
    drop(paused);
    let heard = raw.hear_until_ready().await;
    assert!(heard.last().is_some_and(|last| last.is_error("08007")), "{heard:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_batch_fails_as_on_a_direct_connection() {
    let unacknowledged = Unacknowledged::new().await;
    let sleep = "select pg_sleep(600)";
    let query = |sql: String| vec![(b'Q', format!("{sql}\0").into_bytes())];
    let pipeline = [execute(WRITE), execute(WRITE), execute(sleep), vec![(b'S', Vec::new())]].concat();
    let mut raw = unacknowledged.quiet(&[]).await;
    for request in [
        query(format!("select 1; {sleep}")),
        query("create table u (); do 'begin perform pg_sleep(600); end'".to_string()),
        pipeline,
    ] {
        raw.say(&Vec::from_iter(request.iter().map(|(kind, body)| (*kind, body.as_slice())))).await;
        waits_for(&unacknowledged.observer, "PgSleep").await;
        raw.cancel().await;
        let heard = raw.hear_until_ready().await;
        assert!(heard.iter().any(|message| message.is_error("57014")), "{heard:?}");
        assert_eq!(raw.value("select count(*) from t").await, "0");
    }
}
