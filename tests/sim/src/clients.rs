//! Simulated clients that write numbered rows and remember which were acknowledged. They try every member in turn without a
//! gateway, so only `pg_hba.conf` and the sync set keep them from committing on the wrong primary.

use crate::machine::{Mode, SyncNames, Wait};
use crate::wal::WalContent;
use crate::world::{Event, World};
use pgstead_types::Lsn;
use std::time::Duration;

pub struct Client {
    /// The machine on which the client runs, and with which it is cut off. A client without one reaches every running machine.
    pub home: Option<usize>,
    pub target: usize,
    pub waiting: Option<u64>,
    pub acknowledged: Vec<u64>,
    /// The number of rows that the client still has to get acknowledged.
    pub to_write: u64,
}

pub enum Turn {
    Write,
    /// The simulated client stops waiting to learn whether the row with this number was committed.
    GiveUp(u64),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Answer {
    Committed,
    Refused,
    /// The connection was closed before the client knew whether the row was committed.
    Broken,
}

const PATIENCE: Duration = Duration::from_millis(1500);

impl World {
    pub fn add_client(&mut self, home: Option<usize>, to_write: u64) {
        let client = self.clients.len();
        let target = home.unwrap_or(0).min(self.members - 1);
        self.clients.push(Client { home, target, waiting: None, acknowledged: Vec::new(), to_write });
        self.after(Duration::from_millis(1), Event::Client { client, what: Turn::Write });
    }
    /// Makes a client that had stopped write again, without a limit.
    pub fn resume_client(&mut self, client: usize) {
        self.clients[client].to_write = u64::MAX;
        self.after(Duration::from_millis(1), Event::Client { client, what: Turn::Write });
    }
    /// All rows that were acknowledged to clients, except those lost in a failover that recorded a possible loss.
    pub fn acknowledged_rows(&self) -> impl Iterator<Item = u64> + '_ {
        let all = self.clients.iter().flat_map(|client| client.acknowledged.iter().copied());
        all.filter(|row| !self.given_up.contains(row))
    }

    /// The number of rows that were ever acknowledged.
    pub(crate) fn acknowledged_count(&self) -> usize {
        self.clients.iter().map(|client| client.acknowledged.len()).sum()
    }

    fn client_reaches(&self, client: usize, member: usize) -> bool {
        self.clients[client].home.is_none_or(|home| self.reaches(home, member) && self.reaches(member, home))
    }

    pub fn on_client(&mut self, client: usize, turn: Turn) {
        match turn {
            Turn::Write => {
                if self.clients[client].to_write == 0 || self.clients[client].waiting.is_some() {
                    return;
                }
                self.row += 1;
                let row = self.row;
                let to = self.clients[client].target;
                self.clients[client].waiting = Some(row);
                let way = self.rng.ms(0, 3);
                if self.client_reaches(client, to) {
                    self.after(way, Event::ToPostgres { client, to, row });
                }
                self.after(PATIENCE, Event::Client { client, what: Turn::GiveUp(row) });
            }
            Turn::GiveUp(row) => {
                if self.clients[client].waiting == Some(row) {
                    self.try_next(client);
                }
            }
        }
    }

    fn try_next(&mut self, client: usize) {
        let members = self.members;
        let held = &mut self.clients[client];
        held.waiting = None;
        held.target = (held.target + 1) % members;
        let pause = self.rng.ms(10, 60) * self.client_pause;
        self.after(pause, Event::Client { client, what: Turn::Write });
    }

    pub fn on_answer(&mut self, client: usize, from: usize, row: u64, answer: Answer) {
        if self.clients[client].waiting != Some(row) || !self.client_reaches(client, from) {
            return;
        }
        if answer != Answer::Committed {
            return self.try_next(client);
        }
        let held = &mut self.clients[client];
        held.waiting = None;
        held.acknowledged.push(row);
        held.to_write = held.to_write.saturating_sub(1);
        let pause = self.rng.ms(5, 80) * self.client_pause;
        self.after(pause, Event::Client { client, what: Turn::Write });
    }

    pub(crate) fn answer(&mut self, from: usize, client: usize, row: u64, answer: Answer) {
        let way = self.rng.ms(0, 3);
        self.after(way, Event::ToClient { client, from, row, answer });
    }

    /// Handles a client's write when it arrives at a member.
    pub fn on_write(&mut self, client: usize, to: usize, row: u64) {
        if !self.machines[to].powered {
            return; // A machine without power does not answer, so the client times out.
        }
        let Some((run, data)) = self.machines[to].live() else {
            return self.answer(to, client, row, Answer::Refused);
        };
        let timeline = match run.mode {
            Mode::Primary { timeline, .. } if run.takes_writes() && !run.symptoms.refuses_logins => timeline,
            _ => return self.answer(to, client, row, Answer::Refused),
        };
        let end = data.wal.write(timeline, WalContent::Row(row));
        run.waits.push_back(Wait { client, row, end });
        let serving = run.serving.filter(|_| !self.gateways.is_empty());
        self.checks.rows.written.extend(serving.map(|epoch| (epoch, row)));
        self.flush(to);
    }

    /// Writes a large amount of WAL for a transaction that never commits, if the member is a primary that accepts writes.
    pub(crate) fn write_bulk(&mut self, n: usize) {
        let Some((run, data)) = self.machines[n].live() else { return };
        let Mode::Primary { timeline, .. } = run.mode else { return };
        if run.takes_writes() {
            data.wal.write(timeline, WalContent::Bulk);
            self.flush(n);
        }
    }

    /// Answers the commits that enough standbys have flushed. Like Postgres, it counts acknowledgements per WAL sender.
    pub(crate) fn release(&mut self, n: usize) {
        let Some((run, data)) = self.machines[n].live() else { return };
        let flushed = data.flushed_lsn();
        let enough = |names: &SyncNames, end: Lsn| match names {
            SyncNames::Nobody => false,
            SyncNames::Alone => true,
            SyncNames::Set(set) => {
                let have = run.senders.values().filter(|sender| {
                    sender.streaming
                        && set.members.contains(&sender.incarnation)
                        && sender.flushed.is_some_and(|at| at >= end)
                });
                have.count() >= usize::from(set.needed)
            }
        };
        let names = run.weakest_sync_set();
        // The commits wait in the order of their WAL.
        let count = run.waits.iter().take_while(|wait| wait.end <= flushed && enough(&names, wait.end)).count();
        let done: Vec<Wait> = run.waits.drain(..count).collect();
        let serving = run.serving;
        for wait in done {
            let newest = self.leader().filter(|leader| *leader != n).and_then(|leader| self.machines[leader].data());
            let held = newest.is_some_and(|data| data.wal.rows(data.flushed).any(|row| row == wait.row));
            if !crate::invariants::acknowledging_unnoticed(self, serving, wait.row) {
                crate::invariants::acknowledging_outside(self, n, wait.row);
                crate::invariants::acknowledging_alone(self, wait.row);
                self.checks.acknowledging(n, serving, wait.row, held, &self.record);
                let serving = serving.filter(|_| !self.gateways.is_empty());
                self.checks.rows.acknowledged.extend(serving.map(|epoch| (epoch, wait.row)));
            }
            self.answer(n, wait.client, wait.row, Answer::Committed);
        }
    }

    /// Closes the sessions that wait for a commit, without telling them the outcome.
    pub(crate) fn break_waits(&mut self, n: usize) {
        let waits = match self.machines[n].run.as_mut() {
            Some(run) => std::mem::take(&mut run.waits),
            None => return,
        };
        for wait in waits {
            self.answer(n, wait.client, wait.row, Answer::Broken);
        }
    }
}
