//! Reports when certificates expire: as a metric, and once that time is near, in the health and daily in the log.

use millrace_client::certificates::parse;
use millrace_cluster::concern::{Concern, Restart};
use millrace_types::Timestamp;
use rustls::pki_types::CertificateDer;

use super::certificate;
use crate::metrics::tls::{TLS_CERTIFICATE_EXPIRY, TLS_RELOAD_FAILED};
use crate::metrics::{Concerns, gauge_value};

const DAY: Timestamp = 86_400_000;

/// Decides when the expiry of a listener's certificates is reported.
#[derive(Debug)]
pub(crate) struct Expiry {
    /// `ssl.certificate.expiry.warning.ms`.
    notice: Timestamp,
    /// The time of the next report.
    due: Timestamp,
    /// The meaning of an invalid store for a stop.
    restart: Restart,
}

impl Expiry {
    pub(crate) const fn new(notice: Timestamp, restart: Restart) -> Self {
        Self { notice, due: 0, restart }
    }

    /// Whether a report is due at `now`. If so, the next one is due a day later.
    pub(crate) fn begin_report(&mut self, now: Timestamp, has_changed: bool) -> bool {
        let is_due = has_changed || now >= self.due;
        if is_due {
            self.due = now.saturating_add(DAY);
        }
        is_due
    }

    /// Reports the certificate of `all` that expires first. `store` is `keystore` or `truststore`.
    pub(crate) fn report(&mut self, now: Timestamp, listener: &str, store: &'static str, all: &[CertificateDer<'_>]) {
        Concerns::current().set(format!("{store} {listener}"), self.concern(now, listener, store, all));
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
        } else if end - now <= self.notice {
            let days = (end - now) / DAY;
            tracing::warn!(
                listener, store, subject, %expiry, days,
                "a certificate expires soon: replace the file, no restart is needed"
            );
        }
    }

    /// Judges a store, and makes the next report due when the result may change.
    fn concern(&mut self, now: Timestamp, listener: &str, store: &str, all: &[CertificateDer<'_>]) -> Option<Concern> {
        let periods = all.iter().filter_map(|one| {
            let begin = parse(one)?.validity().not_before.timestamp().saturating_mul(1_000);
            Some((begin..certificate::expiry(one)?, one))
        });
        let periods: Vec<_> = periods.collect();
        let changes = periods.iter().flat_map(|(it, _)| [it.start, it.end.saturating_sub(self.notice), it.end]);
        self.due = changes.filter(|at| *at > now).fold(self.due, Timestamp::min);
        let (period, worst) = periods.iter().min_by_key(|(period, _)| (period.contains(&now), period.end))?;
        let (state, at) = match now {
            _ if now >= period.end => ("has expired at", period.end),
            _ if now < period.start => ("is not valid before", period.start),
            _ if period.end - now <= self.notice => ("expires at", period.end),
            _ => return None,
        };
        // A chain needs all its certificates, but a truststore may keep an old CA beside the new one.
        let is_note = period.contains(&now) || (store == "truststore" && periods.iter().any(|it| it.0.contains(&now)));
        let (kind, restart) =
            if is_note { ("certificate-expires", Restart::Risky) } else { ("certificate-expired", self.restart) };
        let subject = certificate::subject(worst).unwrap_or_default();
        let at = jiff::Timestamp::from_millisecond(at).unwrap_or(jiff::Timestamp::MAX);
        let summary = format!("the certificate {subject} in the {store} of `{listener}` {state} {at}");
        let advice = "Renew the certificate, and replace its file. No restart is needed.";
        Some(Concern { is_note, restart, ..Concern::new(kind, summary, advice) })
    }
}

/// Reports the `errors` of the last read of a listener's files.
pub(crate) fn report_reload(listener: &str, errors: &[String], restart: Restart) {
    metrics::gauge!(TLS_RELOAD_FAILED, "listener" => listener.to_owned()).set(u8::from(!errors.is_empty()));
    let concern = errors.first().map(|why| {
        let summary = format!("a certificate file of `{listener}` cannot be used: {why}");
        let advice = "Repair the file. Its previous content stays in use only until the broker stops.";
        Concern { restart, ..Concern::new("certificate-unusable", summary, advice) }
    });
    Concerns::current().set(format!("files {listener}"), concern);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_due_daily_after_a_change_and_at_the_expiry() {
        let pair = rcgen::generate_simple_self_signed([]).unwrap();
        let end = certificate::expiry(pair.cert.der()).unwrap();
        let mut expiry = Expiry::new(30 * DAY, Restart::Risky);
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
