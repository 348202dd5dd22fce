//! Lets all viewers of a member share one reading of its Postgres.

use crate::tasks;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use pgstead_types::MemberId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

type Reading<T> = Shared<BoxFuture<'static, T>>;

/// The running or latest reading of each member that is being watched. Clones share the map.
#[derive(Clone)]
pub struct SharedAnswers<T>(Arc<Mutex<BTreeMap<MemberId, Reading<T>>>>);

impl<T> Default for SharedAnswers<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T: Clone + Send + Sync + 'static> SharedAnswers<T> {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<MemberId, Reading<T>>> {
        self.0.lock().expect("nothing panics while it holds the readings")
    }

    /// Joins a reading that still runs or began less than `keep` ago. Otherwise it runs `read`.
    pub async fn get(&self, member: MemberId, keep: Duration, read: impl Future<Output = T> + Send + 'static) -> T {
        let begin = || {
            let reading = read.boxed().shared();
            // The task finishes the reading even if every viewer gives up, and then frees the answer.
            let (answers, own, watched) = (self.clone(), reading.clone(), reading.clone());
            tasks::spawn(async move {
                tokio::join!(watched, tokio::time::sleep(keep));
                answers.lock().retain(|_, held| !held.ptr_eq(&own));
            });
            reading
        };
        let reading = self.lock().entry(member).or_insert_with(begin).clone();
        reading.await
    }

    pub fn forget(&self, member: MemberId) {
        self.lock().remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn viewers_share_a_reading_until_it_is_old_or_forgotten() {
        let (answers, hour) = (SharedAnswers::<u32>::default(), Duration::from_secs(3600));
        let [one, other] = [1, 2].map(MemberId::from_u128);
        assert_eq!(answers.get(one, hour, async { 1 }).await, 1);
        assert_eq!(answers.get(one, hour, async { 2 }).await, 1);
        assert_eq!(answers.get(other, Duration::ZERO, async { 3 }).await, 3);
        answers.forget(one);
        assert_eq!(answers.get(one, hour, async { 4 }).await, 4);
        let expired = async {
            while answers.lock().contains_key(&other) {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), expired).await.unwrap();
        assert_eq!(answers.get(one, hour, async { 5 }).await, 4);
    }
}
