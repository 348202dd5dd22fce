//! Random pipelines through the relay to the model, with random cuts, slow readers and a new backend at each safe point.
//! The client must get exactly the bytes that the model gives it directly.

use super::bench::Bench;
use super::model::{Model, serial};
use crate::protocol::messages::each_message;
use crate::protocol::wire::encode_message;
use crate::relay::halt::{Halt, Until, Violation};
use crate::relay::tap::{Answer, Check, Edit, Outcome, Reply, Request, RequestId, Sent, Tap};
use std::collections::BTreeMap;

/// SplitMix64.
#[derive(Default)]
struct Random(u64);

impl Random {
    fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }
}

/// A client's messages, and the model that has answered them directly.
#[derive(Default)]
struct Script {
    bytes: Vec<u8>,
    direct: Model,
    serial: u32,
}

impl Script {
    fn say(&mut self, kind: u8, letters: &str, padding: usize) {
        self.serial += 1;
        let message = encode_message(kind, &[&self.serial.to_be_bytes(), letters.as_bytes(), &vec![b' '; padding]]);
        self.bytes.extend(&message);
        self.direct.input.extend(message);
        self.direct.step();
    }

    /// A tame client ends each COPY as drivers do. Another one may leave the ledger in doubt for good.
    fn random(random: &mut Random, is_tame: bool) -> Self {
        let mut script = Self::default();
        for _ in 0..random.below(40) {
            let padding = if random.below(25) == 0 { random.pick(&[8000, 9000, 70_000]) } else { 0 };
            let kind = random.pick(b"PPBBDCEEEHHSSSSQQQFdcf");
            let letters = match kind {
                b'Q' => random
                    .pick(&["s", "s", "sn", "", "e", "se", "b", "bs", "c", "cs", "be", "l", "i", "ii", "x", "sis"]),
                b'E' => random.pick(&["s", "s", "s", "n", "", "e", "b", "c", "l", "i", "i", "x"]),
                b'S' | b'H' => "",
                _ => random.pick(&["", "", "", "", "", "", "", "e"]),
            };
            script.say(kind, letters, padding);
            let mut is_in_copy = letters.contains(['i', 'x']);
            while is_in_copy || script.direct.is_copying() {
                let next = random.pick(b"dddSSHccf");
                script.say(next, if next == b'd' { random.pick(&["", "", "e"]) } else { "" }, padding / 8);
                is_in_copy = !matches!(next, b'c' | b'f');
                if !is_in_copy && kind == b'E' && is_tame {
                    script.say(b'S', "", 0);
                }
            }
        }
        script.say(b'S', "", 0);
        script.say(b'Q', "c", 0);
        script
    }
}

/// Notes outcomes. It may also change messages in every way that leaves their answers the same.
#[derive(Default)]
struct Meddler {
    random: Random,
    edits: bool,
    replays: bool,
    serials: BTreeMap<RequestId, u32>,
    outcomes: BTreeMap<u32, Outcome>,
    awaited: Option<RequestId>,
    is_lost: bool,
}

impl Tap for Meddler {
    fn check(&mut self, request: &Request<'_>) -> Check {
        let begins_to_wait = self.edits && request.kind == b'P' && !request.is_skipping && self.random.below(6) == 0;
        if begins_to_wait || self.awaited.is_some() {
            Check::Wait
        } else {
            self.random.pick(&[Check::Pass, Check::Gather])
        }
    }

    fn on_wait(&mut self, _: &Request<'_>, edit: &mut Edit<'_>) {
        if self.awaited.is_none() {
            self.awaited = Some(edit.insert(&encode_message(b'D', &[])));
            edit.insert(&encode_message(b'H', &[]));
        }
    }

    fn on_request(&mut self, request: &Request<'_>, edit: &mut Edit<'_>) {
        assert!(self.serials.insert(request.id, serial(request.head)).is_none(), "an id is used once");
        match (request.kind, self.random.below(8)) {
            _ if !self.edits => {}
            (b'P' | b'B', 0) => drop(edit.insert(&encode_message(b'P', &[]))),
            (b'P' | b'B', 1) => drop(edit.append(&encode_message(b'D', &[]))),
            (b'P' | b'B', 2) if request.head.get(4) != Some(&b'e') => {
                edit.replace_head(4, [&request.head[..4], b" padding"].concat());
            }
            _ => {}
        }
    }

    fn on_answer(&mut self, answer: &Answer<'_>) -> Reply {
        if self.replays && answer.kind == b'E' && self.random.below(2) == 0 { Reply::Replay } else { Reply::Pass }
    }

    fn on_outcome(&mut self, sent: Sent, outcome: Outcome) {
        self.awaited.take_if(|awaited| *awaited == sent.id);
        self.is_lost |= outcome == Outcome::Unknown;
        if let Some(serial) = self.serials.remove(&sent.id).filter(|_| !matches!(sent.kind, b'S' | b'c' | b'f')) {
            self.outcomes.insert(serial, outcome);
        }
    }
}

fn kinds(bytes: &[u8]) -> String {
    let name = |(kind, body): (u8, &[u8])| {
        format!(
            "{}{}",
            char::from(kind),
            body.get(4..).map_or(&[][..], |rest| &rest[..rest.len().min(3)]).escape_ascii()
        )
    };
    each_message(bytes).map(name).collect::<Vec<_>>().join(" ")
}

/// Returns how often the backend was replaced.
fn relay_script(seed: u64) -> usize {
    let mut random = Random(seed);
    let is_tame = random.below(4) > 0;
    let script = Script::random(&mut random, is_tame);
    let (edits, replays) = (is_tame && random.below(2) == 0, is_tame && random.below(2) == 0);
    let mut tap = Meddler { random: Random(!seed), edits, replays, ..Meddler::default() };
    let mut bench = Bench::with_capacities(random.pick(&[300, 5000, 200_000]), random.pick(&[300, 5000, 200_000]));
    let (mut model, mut sent, mut heard, mut replaced) = (Model::default(), 0, Vec::new(), 0);
    let (mut until, mut is_new_run, mut still_turns) = (Until::Signal, true, 0);
    while heard.len() < script.direct.output.len() {
        let piece = random.pick(&[1, 3, 7, 40, 3000, 100_000]);
        let moved = match random.below(6) {
            0 => {
                let length = bench.client.offer(&script.bytes[sent..script.bytes.len().min(sent + piece)]);
                sent += length;
                length
            }
            1 => {
                let bytes = bench.client.take(piece);
                heard.extend_from_slice(&bytes);
                let expected = script.direct.output.get(heard.len() - bytes.len()..heard.len());
                assert!(
                    expected == Some(&bytes),
                    "seed {seed}: asked {}, heard {}",
                    kinds(&script.bytes),
                    kinds(&heard)
                );
                bytes.len()
            }
            // Postgres reads nothing while it cannot write.
            2 if model.output.is_empty() => {
                let bytes = bench.member.take(piece);
                model.input.extend_from_slice(&bytes);
                bytes.len() + usize::from(model.step())
            }
            2 | 3 => {
                let length = bench.member.offer(&model.output[..piece.min(model.output.len())]);
                model.output.drain(..length).len()
            }
            _ if is_new_run || bench.is_woken() => {
                let halt = bench.run_with(until, &mut tap);
                match &halt {
                    None => {}
                    Some(Halt::SafePoint | Halt::Request | Halt::Replay { .. }) => {
                        // Flush and COPY messages may still be on their way. They must have no effect.
                        model.input.extend(bench.member.take(usize::MAX));
                        while model.step() {}
                        let is_clean = halt != Some(Halt::Replay { is_backend_clean: false });
                        assert_eq!(
                            model.is_replaceable(),
                            is_clean,
                            "seed {seed}: {halt:?} after {} of {}",
                            kinds(&heard),
                            kinds(&script.bytes)
                        );
                        assert!(bench.member.is_empty() && bench.unread.is_empty(), "seed {seed}");
                        model = model.successor();
                        replaced += 1;
                    }
                    Some(other) => {
                        panic!("seed {seed}: {other:?}; asked {}, heard {}", kinds(&script.bytes), kinds(&heard))
                    }
                }
                // A signal may change the goal at any time.
                is_new_run = halt.is_some() || random.below(10) == 0;
                if is_new_run {
                    until = random.pick(&[Until::Signal, Until::SafePoint, Until::Drained, Until::NextRequest]);
                }
                if halt.is_some() {
                    bench.relay.record();
                    bench.relay.admit();
                }
                0
            }
            _ => 0,
        };
        still_turns = if moved > 0 { 0 } else { still_turns + 1 };
        assert!(
            still_turns < 1000,
            "seed {seed}: nothing moves at {until:?}; asked {}, heard {}",
            kinds(&script.bytes),
            kinds(&heard)
        );
    }
    assert!(!(is_tame && tap.is_lost), "seed {seed}: the ledger gave up");
    assert_eq!(bench.relay.is_safe(), !tap.is_lost, "seed {seed}");
    for (serial, outcome) in tap.outcomes.iter().filter(|(_, outcome)| **outcome != Outcome::Unknown) {
        assert_eq!(model.outcomes.get(serial), Some(outcome), "seed {seed}: message {serial}");
    }
    replaced
}

#[test]
fn a_client_gets_the_same_answers_as_from_postgres_itself() {
    let replaced: usize = (0..1500).map(relay_script).sum();
    assert!(replaced > 3000, "only {replaced} safe points");
}

#[test]
fn no_bytes_from_either_side_make_it_panic() {
    let mut violations = 0;
    for seed in 0..3000 {
        let (mut random, mut bench) = (Random(seed), Bench::new());
        let mut tap = Meddler { random: Random(!seed), replays: true, ..Meddler::default() };
        for _ in 0..30 {
            let (socket, kinds) = match random.below(2) {
                0 => (&mut bench.client, &b"PBDCEHSSQQFdcfp?"[..]),
                _ => (&mut bench.member, &b"123tTnDCCIsEEZZZGHWdcNASVK"[..]),
            };
            let body: Vec<u8> = (0..random.below(9)).map(|_| random.pick(b"\0\0ITRV\xff")).collect();
            let mut message = encode_message(random.pick(kinds), &[&body]);
            if random.below(30) == 0 {
                message[random.below(5)] = random.pick(&[0, 3, 0x7f, 0xff]);
            }
            socket.send(&message);
            bench.relay.record();
            bench.relay.admit();
            let halt = bench.run_with(random.pick(&[Until::Signal, Until::SafePoint, Until::Hold]), &mut tap);
            violations += usize::from(matches!(halt, Some(Halt::Protocol(Violation::NotAMessage { .. }))));
        }
    }
    assert!(violations > 0);
}

mod long {
    #[test]
    #[ignore = "takes minutes"]
    fn many_more_clients_get_the_same_answers() {
        assert!((1500..100_000).map(super::relay_script).sum::<usize>() > 0);
    }
}
