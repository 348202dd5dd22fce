//! The dates of certificates, and the clock that sets them. A server certificate is short-lived, and its host renews it. A certificate
//! below a node key is undated, because the key list revokes it.

use super::parts::random_bytes;
use pgstead_types::{Tick, WallTime};
use rcgen::{CertificateParams, SerialNumber};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use x509_parser::prelude::{FromDer, X509Certificate};

const DAY_SECONDS: i64 = 24 * 3600;
/// A new certificate is valid from this many days ago, so a client whose clock is behind accepts it.
const DAYS_BACK: i64 = 7;
/// A new certificate is valid for this many days. It is renewed after one day, so a daemon may stay down for the rest.
const DAYS_AHEAD: i64 = 30;
/// The last second of the year 9999. X.509 has no later date.
const LAST_SECOND: i64 = 253_402_300_799;

/// A clock is wrong if it differs from the other nodes' by more than this. Certificates tolerate days, so the warning comes early.
pub const CLOCK_ERROR_MAX: Duration = Duration::from_secs(3600);
/// For this long, the other nodes' time outranks a jump of this host's clock. Reports repeat it more often.
const MEDIAN_FRESH: Duration = Duration::from_secs(5);
/// For tests: the variable names a file with a number of seconds, which is added to the signing clock.
const TEST_CLOCK: &str = "PGSTEAD_TEST_CLOCK";

pub(super) fn set_dates(params: &mut CertificateParams, from_second: i64, until_second: i64) {
    let date = |second: i64| {
        rcgen::date_time_ymd(1970, 1, 1) + Duration::from_secs(second.clamp(0, LAST_SECOND).unsigned_abs())
    };
    params.not_before = date(from_second);
    params.not_after = date(until_second);
}

/// Makes a certificate valid from 7 days before `now` until 30 days after it.
pub fn short_lived(params: &mut CertificateParams, now: WallTime) {
    let now = now.0 / 1000;
    set_dates(params, now - DAYS_BACK * DAY_SECONDS, now + DAYS_AHEAD * DAY_SECONDS);
    // A renewal keeps the key, from which the default serial number is derived. Browsers refuse a serial number that is used twice.
    let mut serial = random_bytes()[..16].to_vec();
    serial[0] = (serial[0] & 0x3f) | 0x40;
    params.serial_number = Some(SerialNumber::from(serial));
}

/// Makes a certificate valid from 1970 until 9999.
pub fn undated(params: &mut CertificateParams) {
    set_dates(params, 0, LAST_SECOND);
}

/// Whether a short-lived certificate must be replaced: it is unreadable, over a day old, or was signed over a day after `now`.
/// The last case follows a wrong clock. It also covers the certificates of older builds, which last until 2124.
pub fn needs_renewal(cert_pem: &str, now: WallTime) -> bool {
    let Ok(der) = CertificateDer::from_pem_slice(cert_pem.as_bytes()) else { return true };
    let Ok((_, cert)) = X509Certificate::from_der(&der) else { return true };
    let (now, validity) = (now.0 / 1000, cert.validity());
    let signed = validity.not_after.timestamp() - DAYS_AHEAD * DAY_SECONDS;
    now < validity.not_before.timestamp() || (now - signed).abs() >= DAY_SECONDS
}

/// Whether two clocks differ by more than [`CLOCK_ERROR_MAX`].
pub fn disagree(one: WallTime, other: WallTime) -> bool {
    Duration::from_millis(one.0.abs_diff(other.0)) > CLOCK_ERROR_MAX
}

/// The median of the nodes' clocks, and this host's clock at the same moment.
#[derive(Clone, Copy, Debug)]
struct Heard {
    median: WallTime,
    own: WallTime,
    at: Tick,
}

/// The time for certificates: this host's clock, or the median of all nodes' clocks if this host's is wrong. Clones share what they know.
#[derive(Clone, Debug)]
pub struct SigningClock {
    test_offset_file: Option<PathBuf>,
    heard: Arc<Mutex<Option<Heard>>>,
}

impl Default for SigningClock {
    fn default() -> Self {
        Self { test_offset_file: std::env::var_os(TEST_CLOCK).map(PathBuf::from), heard: Arc::default() }
    }
}

impl SigningClock {
    pub fn now(&self) -> WallTime {
        let heard = *self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        corrected(self.uncorrected(), Tick::now(), heard)
    }

    /// This host's own clock.
    pub fn uncorrected(&self) -> WallTime {
        let offset = self.test_offset_file.as_ref().and_then(|file| std::fs::read_to_string(file).ok());
        let seconds: i64 = offset.and_then(|text| text.trim().parse().ok()).unwrap_or(0);
        WallTime(WallTime::now().0.saturating_add(seconds.saturating_mul(1000)))
    }

    /// Whether a test moves this clock. Renewal loops then look at it at least every 5 s.
    pub fn is_moved_by_test(&self) -> bool {
        self.test_offset_file.is_some()
    }

    /// The median of the nodes' clocks, if it was noted in the last seconds.
    pub fn median(&self) -> Option<WallTime> {
        let heard = (*self.heard.lock().unwrap_or_else(PoisonError::into_inner))?;
        let age = Tick::now().since(heard.at);
        (age <= MEDIAN_FRESH).then(|| heard.median.plus(age))
    }

    /// Notes the current median of the nodes' clocks.
    pub fn note_median(&self, median: WallTime) {
        let heard = Heard { median, own: self.uncorrected(), at: Tick::now() };
        *self.heard.lock().unwrap_or_else(PoisonError::into_inner) = Some(heard);
    }
}

fn corrected(own: WallTime, now: Tick, heard: Option<Heard>) -> WallTime {
    let Some(heard) = heard else { return own };
    let age = now.since(heard.at);
    let median = heard.median.plus(age);
    // An old median says nothing about a clock that was set afterwards. An operator may have corrected it, or the host was suspended.
    let was_set = disagree(own, heard.own.plus(age));
    if disagree(own, median) && (age <= MEDIAN_FRESH || !was_set) { median } else { own }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::parts::named;

    const HOUR_MS: i64 = 3_600_000;

    fn hour(count: i64) -> WallTime {
        WallTime(1_800_000_000_000 + count * HOUR_MS)
    }

    fn signed(dates: impl Fn(&mut CertificateParams)) -> rcgen::Certificate {
        let mut params = named("test").unwrap();
        dates(&mut params);
        params.self_signed(&pgstead_tls::generate_key().unwrap()).unwrap()
    }

    fn seconds(cert: &rcgen::Certificate) -> (i64, i64) {
        let (_, cert) = X509Certificate::from_der(cert.der()).unwrap();
        (cert.validity().not_before.timestamp(), cert.validity().not_after.timestamp())
    }

    #[test]
    fn a_certificate_lasts_from_a_week_ago_for_a_month_or_for_ever() {
        let short = signed(|params| short_lived(params, hour(0)));
        assert_eq!(seconds(&short), (hour(-7 * 24).0 / 1000, hour(30 * 24).0 / 1000));
        assert_eq!(seconds(&signed(undated)), (0, LAST_SECOND));
        assert_eq!(seconds(&signed(|params| short_lived(params, WallTime(0)))).0, 0, "a clock that was never set");
    }

    #[test]
    fn a_certificate_is_renewed_daily_and_after_a_wrong_clock() {
        let pem = signed(|params| short_lived(params, hour(0))).pem();
        for (hours, due) in [(0, false), (23, false), (-2, false), (24, true), (365 * 24, true), (-3 * 24, true)] {
            assert_eq!(needs_renewal(&pem, hour(hours)), due, "after {hours} hours");
        }
        assert!(needs_renewal(&signed(|_| {}).pem(), hour(0)), "it lasts until 2124");
        assert!(needs_renewal("no certificate", hour(0)));
    }

    #[test]
    fn a_wrong_clock_is_corrected_until_it_is_set() {
        let heard = |own| Some(Heard { median: hour(0), own, at: Tick::default() });
        let after = |hours: u64| Tick::from_millis(hours * HOUR_MS.unsigned_abs());
        assert_eq!(corrected(hour(240), after(0), None), hour(240), "no other clock is known");
        assert_eq!(corrected(hour(1), after(0), heard(hour(1))), hour(1), "an hour is tolerated");
        assert_eq!(corrected(hour(240), after(0), heard(hour(0))), hour(0), "it has just jumped");
        assert_eq!(
            corrected(hour(250), after(10), heard(hour(240))),
            hour(10),
            "it stays wrong while the node is cut off"
        );
        assert_eq!(corrected(hour(900), after(10), heard(hour(0))), hour(900), "it was set while the node was cut off");
    }
}
