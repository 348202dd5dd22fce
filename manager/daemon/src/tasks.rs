//! Starts tasks with their work in a box. tokio's task is several kilobytes of generic code, which is compiled again for each type of
//! future. In a box, all tasks with the same type of result share it. A member's loop also gets a thread of its own.

use futures::future::BoxFuture;
use std::{io, thread};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Like `tokio::spawn`.
pub fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(Box::pin(work) as BoxFuture<'static, T>)
}

/// Like `tokio::task::spawn_blocking`.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    tokio::task::spawn_blocking(Box::new(work) as Box<dyn FnOnce() -> T + Send>)
}

/// Like [`spawn`], for work that reads files between its awaits. On a worker of the runtime, one read that hangs could stop every timer
/// and socket of the daemon.
pub fn spawn_on_own_thread(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<JoinHandle<()>> {
    let ((mut running, ended), runtime) = (oneshot::channel::<()>(), Handle::current());
    let work: BoxFuture<'static, ()> = Box::pin(work);
    let run = async move {
        tokio::select! { biased; () = running.closed() => {}, () = work => {} }
    };
    let thread = thread::Builder::new().name(name.to_string()).spawn(move || runtime.block_on(run))?;
    let mut own = OwnThread { ended, thread: Some(thread) };
    Ok(spawn(async move { own.until_ended().await }))
}

/// Dropping it cancels the thread's work and waits for the thread. So the work never outlives the runtime's timers.
struct OwnThread {
    ended: oneshot::Receiver<()>,
    thread: Option<thread::JoinHandle<()>>,
}

impl OwnThread {
    async fn until_ended(&mut self) {
        let _sender_is_dropped = (&mut self.ended).await;
    }
}

impl Drop for OwnThread {
    fn drop(&mut self) {
        self.ended.close();
        // The thread has printed its own panic.
        let _ = self.thread.take().map(thread::JoinHandle::join);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn work_that_blocks_stops_no_timer_and_is_cancelled_with_the_runtime() {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let ((release, released), (held, dropped)) = (mpsc::channel(), mpsc::channel::<()>());
        runtime.block_on(async {
            let (begin, begun) = oneshot::channel();
            let work = async move {
                let _held = held;
                begin.send(()).unwrap();
                released.recv().unwrap();
                tokio::time::sleep(Duration::from_secs(3600)).await;
            };
            spawn_on_own_thread("blocked", work).unwrap();
            begun.await.unwrap();
            spawn(tokio::time::sleep(Duration::from_millis(1))).await.unwrap();
            release.send(()).unwrap();
        });
        drop(runtime);
        assert_eq!(dropped.try_recv(), Err(mpsc::TryRecvError::Disconnected));
    }
}
