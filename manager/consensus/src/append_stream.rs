//! Sends the leader's appends to one follower, each after the answer to the one before.
//!
//! The exception is an append without entries, which only announces a commit. The next change often follows a commit at once, and
//! would wait a whole round trip behind that announcement.

use crate::type_config::{LogId, TypeConfig};
use futures::future::{BoxFuture, Either, select};
use futures::stream::{BoxStream, Stream, StreamExt, unfold};
use openraft::AsyncRuntime;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};

type Request<R> = AppendEntriesRequest<TypeConfig<R>>;
pub(crate) type Sent<R> = BoxFuture<'static, Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>>;
pub(crate) type Answers<R> = BoxStream<'static, Result<AppendResult<TypeConfig<R>>, RPCError<TypeConfig<R>>>>;

/// openraft expects the answers in the order of `requests`, so the answer to an overtaken announcement is never passed on.
/// No request is taken while entries are unanswered, because it could arrive before them.
pub(crate) fn answers<R: AsyncRuntime>(
    requests: impl Stream<Item = Request<R>> + Send + Unpin + 'static,
    send: impl Fn(Request<R>) -> Sent<R> + Send + 'static,
) -> Answers<R> {
    let answers = unfold(Some((requests.fuse(), send)), |state| async move {
        let (mut requests, send) = state?;
        let mut request: Request<R> = requests.next().await?;
        loop {
            let is_empty = request.entries.is_empty();
            let last: Option<LogId> = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            let sent = send(request);
            let answer = if is_empty {
                match select(sent, requests.next()).await {
                    Either::Left((answer, _)) => answer,
                    Either::Right((None, sent)) => sent.await,
                    Either::Right((Some(next), sent)) => {
                        // It runs to its end, because HTTP/2 closes a connection with many cancelled requests.
                        drop(R::spawn(sent));
                        request = next;
                        continue;
                    }
                }
            } else {
                sent.await
            };
            let goes_on = matches!(answer, Ok(Ok(accepted)) if accepted == last);
            return Some((answer, goes_on.then_some((requests, send))));
        }
    });
    Box::pin(answers)
}
