//! Relays messages in both directions through bounded buffers, until one side closes or the session must be cut.
//! One task and one loop do this, so every reason to end the session is checked before the next byte moves.

use super::frames::{ClientFrames, ServerFrames, Stop};
use crate::checks::commit_watch::{CommitWatch, Withheld};
use crate::checks::shared_snapshots::ExportScan;
use crate::connections::cancel::KeySwap;
use crate::protocol::buffer::Window;
use crate::shared::Stopping;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::watch;

/// The timeout for closing the connection to a member, which may be frozen.
pub const CLOSE_DEADLINE: Duration = Duration::from_secs(1);

/// How a relay ended.
#[derive(Debug)]
pub enum Ended {
    Client,
    Member,
    Deposed,
    Stopped,
    Withheld(Withheld),
    Protocol(Stop),
    /// The member of a read-write session is a standby.
    Standby,
}

impl From<Stop> for Ended {
    fn from(why: Stop) -> Self {
        match why {
            Stop::Withheld(why) => Self::Withheld(why),
            Stop::NotAMessage { .. } => Self::Protocol(why),
            Stop::Standby => Self::Standby,
        }
    }
}

pub struct Relay {
    watch: Arc<CommitWatch>,
    to_client: Direction<ServerFrames>,
    to_member: Direction<ClientFrames>,
}

struct Direction<Frames> {
    window: Window,
    frames: Frames,
    /// Written but perhaps still in the TLS layer.
    unflushed: bool,
}

/// The result of one read, write or flush.
enum Step {
    Moved,
    /// The reading side has ended and everything it said is written.
    Ended,
}

impl Relay {
    /// `early` came from the client, `answer` from the member, before the relay began.
    pub fn new(
        swap: KeySwap,
        watch: Arc<CommitWatch>,
        exports: Option<ExportScan>,
        early: &[u8],
        answer: &[u8],
    ) -> Self {
        let to_client = Direction { window: Window::with(answer), frames: ServerFrames::new(swap), unflushed: false };
        let to_member = Direction { window: Window::with(early), frames: ClientFrames::new(exports), unflushed: false };
        Self { watch, to_client, to_member }
    }

    /// Makes a read-write session fail if the member turns out to be a standby.
    pub fn refuse_standby(&mut self) {
        self.to_client.frames.refuse_standby();
    }

    /// The client has been given whole messages only, and no part of another.
    pub fn is_between_messages(&self) -> bool {
        self.to_client.window.judged().is_empty() && self.to_client.frames.is_between_messages()
    }

    pub async fn run<C, M>(
        &mut self,
        client: &mut C,
        member: &mut M,
        deposed: impl Future<Output = ()>,
        mut stopping: watch::Receiver<Stopping>,
    ) -> Ended
    where
        C: AsyncRead + AsyncWrite + Unpin,
        M: AsyncRead + AsyncWrite + Unpin,
    {
        let (mut client_reads, mut client_writes) = tokio::io::split(client);
        let (mut member_reads, mut member_writes) = tokio::io::split(member);
        let Self { watch, to_client, to_member } = self;
        if let Err(why) = to_member.frames.judge(&mut to_member.window, watch) {
            return why.into();
        }
        if let Err(why) = to_client.frames.judge(&mut to_client.window, watch) {
            return why.into();
        }
        // Outside the scheduler's budget: a used-up budget must not hide the change of routes for a turn.
        let deposed = tokio::task::unconstrained(deposed);
        tokio::pin!(deposed);
        let mut drain = *stopping.borrow_and_update();
        let mut member_stopped_reading = false;
        loop {
            if drain == Stopping::Now || (drain == Stopping::WhenIdle && watch.is_idle() && to_client.is_empty()) {
                return Ended::Stopped;
            }
            // Bytes already read from the client are still forwarded, because the session may be waiting for the answer to them.
            let reads_client = !member_stopped_reading && (to_member.has_to_write() || !watch.is_held());
            let moves = async {
                tokio::select! {
                    step = to_client.step(&mut member_reads, &mut client_writes, |frames, window| frames.judge(window, watch)) => {
                        Moved::ToClient(step)
                    }
                    step = to_member.step(&mut client_reads, &mut member_writes, |frames, window| frames.judge(window, watch)), if reads_client => {
                        Moved::ToMember(step)
                    }
                }
            };
            // Check for a change of leader first, so that no byte from a deposed leader is forwarded or even inspected.
            let moved = tokio::select! {
                biased;
                () = &mut deposed => return Ended::Deposed,
                changed = stopping.changed() => match changed {
                    Ok(()) => {
                        drain = *stopping.borrow_and_update();
                        continue;
                    }
                    Err(_) => return Ended::Stopped,
                },
                () = watch.cancels_changed() => continue,
                moved = moves => moved,
            };
            match moved {
                Moved::ToClient(Ok(Step::Moved)) | Moved::ToMember(Ok(Step::Moved)) => {}
                Moved::ToClient(Err(StepError::Stop(why))) | Moved::ToMember(Err(StepError::Stop(why))) => {
                    return why.into();
                }
                Moved::ToClient(Ok(Step::Ended) | Err(StepError::Reading)) => return Ended::Member,
                Moved::ToMember(Ok(Step::Ended) | Err(StepError::Reading)) => return Ended::Client,
                Moved::ToClient(Err(StepError::Writing)) => return Ended::Client,
                // The member's last messages, such as an error, may still have to reach the client.
                Moved::ToMember(Err(StepError::Writing)) => member_stopped_reading = true,
            }
        }
    }

    /// Writes the bytes that were cleared before the relay stopped, so that a final error can follow them.
    pub async fn write_passed(&mut self, client: &mut (impl AsyncWrite + Unpin)) {
        let write = client.write_all(self.to_client.window.judged());
        if let Ok(Ok(())) = tokio::time::timeout(CLOSE_DEADLINE, write).await {
            let length = self.to_client.window.judged().len();
            self.to_client.window.written(length);
        }
    }
}

enum Moved {
    ToClient(Result<Step, StepError>),
    ToMember(Result<Step, StepError>),
}

enum StepError {
    Stop(Stop),
    /// A lost connection is no news; why does not matter.
    Reading,
    Writing,
}

impl<Frames> Direction<Frames> {
    fn is_empty(&self) -> bool {
        self.window.judged().is_empty() && self.window.unjudged().is_empty()
    }

    fn has_to_write(&self) -> bool {
        self.unflushed || !self.window.judged().is_empty()
    }

    /// One read, write or flush. Safe to drop at its await: each is recorded in the same poll that completes it.
    async fn step(
        &mut self,
        reads: &mut (impl AsyncRead + Unpin),
        writes: &mut (impl AsyncWrite + Unpin),
        judge: impl FnOnce(&mut Frames, &mut Window) -> Result<(), Stop>,
    ) -> Result<Step, StepError> {
        if !self.window.judged().is_empty() {
            let length = writes.write(self.window.judged()).await.map_err(|_| StepError::Writing)?;
            if length == 0 {
                return Err(StepError::Writing);
            }
            self.window.written(length);
            self.unflushed = true;
            return Ok(Step::Moved);
        }
        if self.unflushed {
            writes.flush().await.map_err(|_| StepError::Writing)?;
            self.unflushed = false;
            return Ok(Step::Moved);
        }
        let length = reads.read(self.window.room()).await.map_err(|_| StepError::Reading)?;
        if length == 0 {
            return Ok(Step::Ended);
        }
        self.window.filled(length);
        judge(&mut self.frames, &mut self.window).map_err(StepError::Stop)?;
        Ok(Step::Moved)
    }
}

#[cfg(test)]
mod tests;
