//! What a client has been asked in its login, and what it has answered. If its member leaves, the login starts again at another one.
//! The client notices nothing of that, because each question that it has had is answered from here.

use super::side::{Aborted, Side, encode_request};
use crate::protocol::wire::Fatal;
use tokio::io::{AsyncRead, AsyncWrite};

/// It may hold a password, so it has no `Debug`.
#[derive(Default)]
pub struct Dialogue {
    steps: Vec<Step>,
    /// The number of steps that the present attempt has passed.
    passed: usize,
    has_prelude: bool,
    /// The client has left, has got only a part of a message, or has had a question that this member does not ask.
    is_broken: bool,
}

struct Step {
    code: u32,
    data: Vec<u8>,
    answer: Option<(u8, Vec<u8>)>,
}

impl Dialogue {
    /// Prepares another attempt. Returns `false` if none is possible.
    pub fn rewind(&mut self) -> bool {
        self.passed = 0;
        !self.is_broken
    }

    /// The data that the client has got from an earlier member as its next Authentication message.
    pub fn told(&self, code: u32) -> Option<&[u8]> {
        self.steps.get(self.passed).filter(|step| step.code == code).map(|step| &step.data[..])
    }

    /// Sends the member's messages before its first question. They may negotiate the protocol, which happens only once.
    pub async fn send_prelude<C: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        client: &mut Side<'_, C>,
        prelude: &[u8],
    ) -> Result<(), Aborted> {
        if prelude.is_empty() || !self.steps.is_empty() || std::mem::replace(&mut self.has_prelude, true) {
            return Ok(());
        }
        self.send(client, prelude).await
    }

    pub async fn send<C: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        client: &mut Side<'_, C>,
        messages: &[u8],
    ) -> Result<(), Aborted> {
        self.is_broken = true;
        client.send(messages).await?;
        self.is_broken = false;
        Ok(())
    }

    /// Sends an Authentication message, unless the client has had it.
    pub async fn tell<C: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        client: &mut Side<'_, C>,
        code: u32,
        data: &[u8],
    ) -> Result<(), Aborted> {
        if self.passed == self.steps.len() {
            self.send(client, &encode_request(code, data)).await?;
            self.steps.push(Step { code, data: data.to_vec(), answer: None });
        } else if self.told(code) != Some(data) {
            return Err(self.diverge());
        }
        self.passed += 1;
        Ok(())
    }

    /// The client's answer to the last message of [`Self::tell`].
    pub async fn hear<C: AsyncRead + AsyncWrite + Unpin>(
        &mut self,
        client: &mut Side<'_, C>,
    ) -> Result<(u8, Vec<u8>), Aborted> {
        let Some(step) = self.steps[..self.passed].last_mut() else { return Err(self.diverge()) };
        if let Some(answer) = &step.answer {
            return Ok(answer.clone());
        }
        let answer = client.next().await.inspect_err(|_| self.is_broken = true)?;
        Ok(step.answer.insert(answer).clone())
    }

    /// Checks that the member has asked all that the client has been asked.
    pub fn finish(&mut self) -> Result<(), Aborted> {
        if self.passed == self.steps.len() { Ok(()) } else { Err(self.diverge()) }
    }

    /// An md5 login ends here, because each server draws its own salt.
    fn diverge(&mut self) -> Aborted {
        self.is_broken = true;
        Aborted::Refused(Self::cannot_go_on())
    }

    pub fn cannot_go_on() -> Fatal {
        Fatal::new("57P01", "the member left during this login, and the login cannot go on at another one; reconnect")
    }
}
