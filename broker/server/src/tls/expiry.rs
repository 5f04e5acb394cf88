//! Reports when the certificates of a listener expire: as a metric, and daily in the log once that time is near.

use millrace_types::Timestamp;
use rustls::pki_types::CertificateDer;

use super::certificate;
use crate::metrics::gauge_value;
use crate::metrics::tls::TLS_CERTIFICATE_EXPIRY;

const DAY: Timestamp = 86_400_000;

/// Decides when the expiry of a listener's certificates is reported.
#[derive(Debug)]
pub(super) struct Expiry {
    /// `ssl.certificate.expiry.warning.ms`.
    notice: Timestamp,
    /// The time of the next report.
    due: Timestamp,
}

impl Expiry {
    pub(super) const fn new(notice: Timestamp) -> Self {
        Self { notice, due: 0 }
    }

    /// Whether a report is due at `now`. If so, the next one is due a day later.
    pub(super) fn begin_report(&mut self, now: Timestamp, has_changed: bool) -> bool {
        let is_due = has_changed || now >= self.due;
        if is_due {
            self.due = now.saturating_add(DAY);
        }
        is_due
    }

    /// Reports the certificate of `certificates` that expires first. `store` is `keystore` or `truststore`.
    pub(super) fn report(&mut self, now: Timestamp, listener: &str, store: &'static str, all: &[CertificateDer<'_>]) {
        let ends = all.iter().filter_map(|one| Some((certificate::expiry(one)?, one)));
        let Some((end, first)) = ends.min_by_key(|(end, _)| *end) else { return };
        let gauge = metrics::gauge!(TLS_CERTIFICATE_EXPIRY, "listener" => listener.to_owned(), "store" => store);
        gauge.set(gauge_value(usize::try_from(end / 1_000).unwrap_or(0)));
        let subject = certificate::subject(first).unwrap_or_default();
        let expiry = jiff::Timestamp::from_millisecond(end).unwrap_or(jiff::Timestamp::MAX);
        if end <= now {
            tracing::error!(
                listener, store, subject, %expiry,
                "a certificate has expired: replace the file, no restart is needed"
            );
            return;
        }
        if end - now <= self.notice {
            let days = (end - now) / DAY;
            tracing::warn!(
                listener, store, subject, %expiry, days,
                "a certificate expires soon: replace the file, no restart is needed"
            );
        }
        self.due = self.due.min(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_due_daily_after_a_change_and_at_the_expiry() {
        let pair = rcgen::generate_simple_self_signed([]).unwrap();
        let end = certificate::expiry(pair.cert.der()).unwrap();
        let mut expiry = Expiry::new(30 * DAY);
        let mut reports = |now, has_changed| {
            let is_due = expiry.begin_report(now, has_changed);
            expiry.report(now, "A", "keystore", std::slice::from_ref(pair.cert.der()));
            is_due
        };
        let times = [end - 3 * DAY, end - 2 * DAY - 1, end - 2 * DAY, end - 5, end - 1, end, end + 1];
        assert_eq!(times.map(|now| reports(now, false)), [true, false, true, true, false, true, false]);
        assert!(reports(end + 2, true));
    }
}
