//! Moves a session's messages between its client and its backend, and knows when the backend can be replaced.
//! `pump` does the reading and writing, `flow` walks the messages, and `ledger` counts the answers that are still to come.

mod byte_rate;
mod cancelling;
mod flow;
mod halt;
mod ledger;
pub mod notifiers;
mod pump;
mod recording;
mod tap;

pub use crate::connections::signals::{Signal, Signals};
pub use byte_rate::ByteRates;
pub use halt::{Halt, Until, Waited};
pub use pump::{CLOSE_DEADLINE, Relay, error};
pub use tap::{Answer, Check, Edit, Outcome, Reply, Request, RequestId, Sent, Tap};

use crate::backend::Backend;
use crate::connections::cancel;

/// Makes a busy backend exit. Postgres notices a lost client only when it writes, and would commit first.
/// The cancel makes it write an error. After a reset that write fails, so it runs none of the statements that it has queued.
pub async fn stop_backend(backend: Backend) {
    let Backend { stream, target, key, .. } = backend;
    stream.reset();
    cancel::send_twice(target.member, key).await;
}

#[cfg(test)]
mod tests;
