//! Keeps a stream between regions open through a break of its line, and still reports it as broken as early as any other.
//!
//! A new WAL receiver starts at the beginning of a segment, so each timeout costs up to a segment. But an idle receiver asks for a
//! keepalive only after half of `wal_receiver_timeout`, so that must be short while all is well. The probe therefore raises the timeout
//! when the stream falls silent, and lowers it again after the next message (docs/decisions/0126).

use super::applied_config::{DynamicConfig, Follow};
use crate::instance::{Instance, InstanceError};
use std::time::Duration;

/// The values of `wal_receiver_timeout` while the silence grows. The first is short: if the probe misses a message, the next keepalive is
/// requested after half of it.
const TIMEOUTS_MS: [u64; 3] = [6_000, 15_000, FAR_PATIENCE.as_millis() as u64];
/// How long both ends of a far stream wait for their line. After a break of 10 s, TCP may need as long again to retransmit.
pub(crate) const FAR_PATIENCE: Duration = Duration::from_secs(30);
/// A keepalive may be late by one nap of the receiver, which is 100 ms, and a little more.
const KEEPALIVE_SLACK_MS: u64 = 150;

impl Follow {
    /// The raised `wal_receiver_timeout` that a far stream needs after this much silence. `None` for the usual one.
    fn calc_raised_timeout_ms(&self, silent_ms: u64) -> Option<u64> {
        let keepalive_asked_ms = self.usual_timeout_ms() / 2;
        let keepalive_due_ms = keepalive_asked_ms + self.far_round_trip_ms? + KEEPALIVE_SLACK_MS;
        // The timeout must be raised well before it ends, however far the upstream is.
        let keepalive_due_ms = keepalive_due_ms.min(self.usual_timeout_ms() * 3 / 4);
        let limit_ms = if self.raised_timeout_ms.is_some() { keepalive_asked_ms } else { keepalive_due_ms };
        let outlasts = |timeout_ms: &u64| silent_ms < timeout_ms * 2 / 3;
        (silent_ms >= limit_ms).then(|| TIMEOUTS_MS.into_iter().find(outlasts).unwrap_or(TIMEOUTS_MS[2]))
    }
}

impl Instance {
    /// `silent_ms` is the time since the WAL receiver's last message.
    pub(crate) async fn fit_receiver_timeout(&self, silent_ms: u64) -> Result<(), InstanceError> {
        // A change that is in progress decides about the upstream itself.
        let Ok(_changing) = self.changing.try_lock() else { return Ok(()) };
        let wanted = self.wanted();
        let Some(follow) = wanted.upstream.clone() else { return Ok(()) };
        let raised_timeout_ms = follow.calc_raised_timeout_ms(silent_ms);
        if raised_timeout_ms == follow.raised_timeout_ms {
            return Ok(());
        }
        let upstream = Some(Follow { raised_timeout_ms, ..follow });
        self.write_config(DynamicConfig { upstream, ..wanted }, false).await?;
        self.signal_reload().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::report::Upstream;
    use pgstead_types::{Epoch, MemberId};

    fn follow(far_round_trip_ms: Option<u64>, raised_timeout_ms: Option<u64>) -> Follow {
        let of = Upstream::of(MemberId::from_u128(1), Epoch(1));
        Follow { far_round_trip_ms, raised_timeout_ms, ..Follow::new(of, String::new(), 0) }
    }

    #[test]
    fn the_timeout_stays_ahead_of_the_silence_of_a_far_stream_only() {
        let raised =
            [1000, 1100, 3999, 4000, 10_000, 60_000].map(|ms| follow(Some(150), None).calc_raised_timeout_ms(ms));
        assert_eq!(raised, [None, Some(6000), Some(6000), Some(15_000), Some(30_000), Some(30_000)]);
        assert_eq!(follow(None, None).calc_raised_timeout_ms(1500), None);
        assert_eq!(follow(Some(900), None).calc_raised_timeout_ms(1200), Some(6000));
    }

    #[test]
    fn the_usual_timeout_returns_only_with_time_left_for_a_keepalive() {
        let raised = follow(Some(150), Some(15_000));
        assert_eq!([700, 900].map(|ms| raised.calc_raised_timeout_ms(ms)), [None, Some(6000)]);
    }
}
