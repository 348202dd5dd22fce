//! Random pipelines get the same answers through the gateway as from Postgres itself, also across moves and through a pool.

use crate::pair::Pair;
use crate::raw::{Message, Raw};

/// The trigger fails a COPY before Postgres has read any of its messages.
const SCHEMA: &str = "create table t (n int unique deferrable initially deferred, pad text); create table refusing (n int); \
    create function refuse() returns trigger language plpgsql as $$ begin raise 'refused'; end $$; \
    create trigger refuse before insert on refusing execute function refuse(); grant all on t, refusing to app";

const STATEMENTS: [&str; 12] = [
    "select 1",
    "select generate_series(1, 5)",
    "select repeat('x', 100000)",
    "select 1 / (3 - n) from generate_series(1, 5) n",
    "select count(*) from t",
    "insert into t values (1)",
    "delete from t",
    "do $$ begin raise notice 'hello'; end $$",
    "copy (select generate_series(1, 3)) to stdout",
    "begin",
    "commit",
    "no such statement",
];

type Sent = (u8, Vec<u8>);

/// A linear congruential generator.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % bound
    }

    fn pick<'a>(&mut self, choices: &[&'a str]) -> &'a str {
        choices[self.below(choices.len())]
    }
}

fn bare(kind: u8) -> Sent {
    (kind, Vec::new())
}

fn text(kind: u8, body: String) -> Sent {
    (kind, body.into_bytes())
}

fn parse(name: &str, sql: &str) -> Sent {
    text(b'P', format!("{name}\0{sql}\0\0\0"))
}

fn bind(portal: &str, name: &str) -> Sent {
    text(b'B', format!("{portal}\0{name}\0\0\0\0\0\0\0"))
}

fn execute(portal: &str, rows: char) -> Sent {
    text(b'E', format!("{portal}\0\0\0\0{rows}"))
}

/// A COPY as drivers send it. It may fail at its start, at a row, or by the client's wish.
fn copy(random: &mut Random) -> Vec<Sent> {
    let sql = random.pick(&["copy t (pad) from stdin", "copy t (n) from stdin", "copy refusing from stdin"]);
    let is_simple = random.below(2) == 0;
    let mut sent = match is_simple {
        true => vec![text(b'Q', format!("{sql}\0"))],
        false => vec![parse("", sql), bind("", ""), execute("", '\0'), bare(b'S')],
    };
    for _ in 0..random.below(4) {
        sent.push(text(b'd', format!("{}\n", random.pick(&["7", "8", "x"]).repeat([1, 1, 20_000][random.below(3)]))));
    }
    sent.push(if random.below(4) == 0 { text(b'f', "no\0".into()) } else { bare(b'c') });
    sent.extend((!is_simple).then(|| bare(b'S')));
    sent
}

/// Ends outside a transaction, with a row that says `end`.
fn pipeline(random: &mut Random) -> Vec<Sent> {
    let mut sent = Vec::new();
    for _ in 0..random.below(12) {
        let padding = " ".repeat(if random.below(10) == 0 { 30_000 } else { 0 });
        let sql = format!("{}{padding}", random.pick(&STATEMENTS));
        let (name, portal) = (random.pick(&["a", "b"]), random.pick(&["", "p"]));
        match random.below(12) {
            0 => sent.push(text(b'Q', format!("{sql}; {}\0", random.pick(&STATEMENTS)))),
            1 => sent.extend([parse("", &sql), bind("", ""), execute("", '\0')]),
            2 => sent.extend([parse("", &sql), bind(portal, ""), execute(portal, '\x02'), execute(portal, '\0')]),
            3 => sent.extend([parse(name, &sql), text(b'D', format!("S{name}\0")), bare(b'H')]),
            4 | 5 => sent.extend([bind("", name), text(b'D', "P\0".into()), execute("", '\0')]),
            6 => sent.push(text(b'C', format!("S{name}\0"))),
            7 => sent.extend(copy(random)),
            8 => sent.push(bare(b'H')),
            _ => sent.push(bare(b'S')),
        }
    }
    sent.extend([bare(b'S'), text(b'Q', "commit\0".into()), text(b'Q', "select 'end'\0".into())]);
    sent
}

/// Errors and notices count by their code, because a pool has its own names for statements.
async fn play(client: &mut Raw, pipeline: &[Sent]) -> Vec<String> {
    client.say(&pipeline.iter().map(|(kind, body)| (*kind, body.as_slice())).collect::<Vec<_>>()).await;
    let mut heard: Vec<Message> = Vec::new();
    while !heard.iter().rev().take(3).any(|message| message.kind == b'D' && message.first_value() == "end") {
        let more = client.hear_until_ready().await;
        assert!(
            more.last().is_some_and(|last| last.kind == b'Z'),
            "the session ended: {:?}",
            more.last().map(describe)
        );
        heard.extend(more);
    }
    heard.iter().map(describe).collect()
}

fn describe(message: &Message) -> String {
    let Message { kind, body } = message;
    match kind {
        b'E' | b'N' => format!("{} {}", char::from(*kind), message.field(b'C')),
        _ => format!("{} {} {}", char::from(*kind), body.len(), body[..body.len().min(40)].escape_ascii()),
    }
}

async fn compare(seeds: std::ops::Range<u64>, rounds: usize) {
    let mut pair = Pair::start().await;
    pair.leader.sql(SCHEMA).await;
    let postgres = format!("127.0.0.1:{}", pair.leader.endpoint().port);
    for seed in seeds {
        let mut random = Random(seed);
        let pipelines: Vec<_> = (0..rounds).map(|_| pipeline(&mut random)).collect();
        let mut direct = pair.raw_at(&postgres, "").await;
        direct.value("delete from t").await;
        let mut expected = Vec::new();
        for pipeline in &pipelines {
            expected.push(play(&mut direct, pipeline).await);
        }
        for options in ["", "-c pgstead.pool=transaction"] {
            direct.value("delete from t").await;
            let mut client = pair.raw_at(&pair.world.read_write(), options).await;
            let mut neighbour = pair.raw_at(&pair.world.read_write(), options).await;
            for (round, (pipeline, expected)) in pipelines.iter().zip(&expected).enumerate() {
                let heard = play(&mut client, pipeline).await;
                let sent = pipeline.iter().map(|(kind, body)| describe(&Message { kind: *kind, body: body.clone() }));
                assert_eq!(
                    &heard,
                    expected,
                    "seed {seed}, round {round}, {options:?}: {:#?}",
                    sent.collect::<Vec<_>>()
                );
                assert_eq!(neighbour.value("select 7").await, "7");
                if round % 20 == 10 {
                    let before = client.value("select pg_backend_pid()").await;
                    pair.move_sessions().await;
                    assert_ne!(client.value("select pg_backend_pid()").await, before);
                }
            }
        }
    }
}

#[tokio::test]
async fn random_pipelines_get_the_answers_of_postgres_itself() {
    compare(0..2, 80).await;
}

mod long {
    #[tokio::test]
    #[ignore = "takes minutes"]
    async fn many_more_pipelines_get_the_answers_of_postgres_itself() {
        super::compare(2..30, 200).await;
    }
}
