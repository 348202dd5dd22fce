//! Decides which gateway of a subnet holds a floating address. The gateways need only ARP for it: no daemon and no quorum. Pure.
//!
//! The holder claims the address every second. When its claims stop, the others probe, and take the address in the order of their ranks
//! if no host answers. Of two holders, the later one gives it up.

use super::frames::{Mac, Word};
use pgstead_types::Tick;
use std::time::Duration;

const CLAIM_EVERY: Duration = Duration::from_secs(1);
pub const PROBE_EVERY: Duration = Duration::from_millis(100);
/// Probes begin after two lost claims, shortly before the address expires on a holder that hangs.
const CLAIM_LASTS: Duration = Duration::from_millis(2500);
/// The unanswered probes after which the first node takes the address. Each rank waits for two more.
const PROBES_MIN: usize = 3;
/// Later ranks share this one, so that many nodes cannot delay a move.
pub const RANK_MAX: usize = 6;
/// Gratuitous ARP is repeated, because a lost frame leaves a client with the old holder until its ARP cache times out.
const ANNOUNCE_FOR: Duration = Duration::from_secs(5);
/// A host that answers for longer than this without a claim is no gateway: a gateway's address would have expired.
const STRANGER_AFTER: Duration = Duration::from_secs(5);
/// The two holders measure the difference of their ages with different delays. Between these two values both give up, so that no
/// delay can make both stay. Below them, the lower MAC address stays.
const TIE_FOR_LOWER_MAC: Duration = Duration::from_millis(500);
const TIE_FOR_HIGHER_MAC: Duration = Duration::from_millis(1000);

/// The gateway's own state.
pub struct Own {
    pub mac: Mac,
    /// How long the address has been on this host's device.
    pub held_for: Option<Duration>,
    /// `None` if the gateway is unfit to hold the address.
    pub rank: Option<usize>,
}

#[derive(Default, PartialEq, Eq, Debug)]
pub struct Decision {
    pub holds: bool,
    /// To be sent after the device has been changed.
    pub words: Vec<Word>,
}

#[derive(Default)]
pub struct Election {
    held_since: Option<Since>,
    /// Another gateway's claim since the last decision.
    rival: Option<(Mac, Since)>,
    claim_heard_at: Option<Tick>,
    answers: Option<Answers>,
    unanswered: usize,
    announce_until: Tick,
    next_word_at: Tick,
}

/// The start of a tenure. It may lie before the start of this host's clock, so it is an age at a time.
#[derive(Clone, Copy)]
struct Since(Duration, Tick);

impl Since {
    fn age(self, now: Tick) -> Duration {
        self.0 + now.since(self.1)
    }
}

/// An unbroken series of answers from another host, without a claim among them.
#[derive(Clone, Copy)]
struct Answers {
    from: Mac,
    first_at: Tick,
    last_at: Tick,
}

impl Election {
    pub fn hear(&mut self, from: Mac, word: Word, now: Tick) {
        match word {
            Word::Probe => {}
            Word::Claim(age) => {
                self.rival = Some((from, Since(age, now)));
                (self.claim_heard_at, self.answers, self.unanswered) = (Some(now), None, 0);
            }
            Word::Release => {
                (self.rival, self.claim_heard_at, self.answers) = (None, None, None);
                self.announce(now);
            }
            Word::Have => {
                let first_at = self.answers.map_or(now, |answers| answers.first_at);
                (self.answers, self.unanswered) = (Some(Answers { from, first_at, last_at: now }), 0);
            }
        }
    }

    pub fn decide(&mut self, own: &Own, now: Tick) -> Decision {
        self.held_since = own.held_for.map(|age| self.held_since.unwrap_or(Since(age, now)));
        if self.answers.take_if(|answers| now.since(answers.last_at) > CLAIM_LASTS).is_some() {
            // Clients may still have the other host in their ARP caches.
            self.announce(now);
        }
        let rival = self.rival.take();
        match self.held_since {
            Some(since) => self.decide_as_holder(own, since.age(now), rival, now),
            None => self.decide_as_candidate(own, now),
        }
    }

    fn decide_as_holder(&mut self, own: &Own, age: Duration, rival: Option<(Mac, Since)>, now: Tick) -> Decision {
        let stays_beside = |(mac, since): (Mac, Since)| match own.mac < mac {
            true => since.age(now) < age + TIE_FOR_LOWER_MAC,
            false => age > since.age(now) + TIE_FOR_HIGHER_MAC,
        };
        if own.rank.is_none() || !rival.is_none_or(stays_beside) {
            (self.held_since, self.unanswered) = (None, 0);
            return Decision { holds: false, words: vec![Word::Release] };
        }
        if rival.is_some() {
            self.announce(now);
        }
        let mut words = Vec::new();
        if now >= self.next_word_at {
            self.next_word_at = now + CLAIM_EVERY;
            words.push(Word::Claim(age));
            words.extend((now <= self.announce_until).then_some(Word::Have));
        }
        Decision { holds: true, words }
    }

    fn decide_as_candidate(&mut self, own: &Own, now: Tick) -> Decision {
        let claimed_until = self.claim_heard_at.map(|at| at + CLAIM_LASTS).filter(|until| now < *until);
        let Some(rank) = own.rank.filter(|_| claimed_until.is_none()) else {
            (self.unanswered, self.next_word_at) = (0, claimed_until.unwrap_or(now + CLAIM_EVERY));
            return Decision::default();
        };
        if now < self.next_word_at {
            return Decision::default();
        }
        if self.unanswered >= PROBES_MIN + 2 * rank.min(RANK_MAX) {
            (self.held_since, self.answers, self.unanswered) = (Some(Since(Duration::ZERO, now)), None, 0);
            self.announce(now);
            return self.decide_as_holder(own, Duration::ZERO, None, now);
        }
        let is_lasting = self.unanswered == 0 && self.stranger().is_some();
        self.next_word_at = now + if is_lasting { CLAIM_EVERY } else { PROBE_EVERY };
        self.unanswered += 1;
        Decision { holds: false, words: vec![Word::Probe] }
    }

    fn announce(&mut self, now: Tick) {
        (self.announce_until, self.next_word_at) = (now + ANNOUNCE_FOR, now);
    }

    /// When to decide again if nothing is heard.
    pub fn wake_at(&self) -> Tick {
        self.next_word_at
    }

    /// A host that is no gateway, and answers for the address.
    pub fn stranger(&self) -> Option<Mac> {
        self.answers
            .filter(|answers| answers.last_at.since(answers.first_at) > STRANGER_AFTER)
            .map(|answers| answers.from)
    }

    /// Whether another gateway has claimed the address in the last seconds.
    pub fn is_claimed(&self, now: Tick) -> bool {
        self.claim_heard_at.is_some_and(|at| now.since(at) < STRANGER_AFTER)
    }
}

#[cfg(test)]
mod tests;
