//! The validity period of certificates, and how a wrong clock is handled.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rookery_engine::domain::cluster_time::EARLIEST_S;
use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Returns `now`, or `None` if it is so early that the clock cannot have been set.
pub fn trusted(now: SystemTime) -> Option<SystemTime> {
    (now >= earliest()).then_some(now)
}

/// The earliest plausible current time.
pub fn earliest() -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(EARLIEST_S)
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub(super) from: OffsetDateTime,
    pub(super) to: OffsetDateTime,
}

impl Validity {
    /// Reads a certificate's validity period; `None` if it is not X.509.
    pub fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        let validity = parsed.validity();
        Some(Self { from: validity.not_before.to_datetime(), to: validity.not_after.to_datetime() })
    }

    /// Whether the certificate is valid at `now` and for `rest` afterwards.
    pub fn covers(&self, now: SystemTime, rest: Duration) -> bool {
        let now = OffsetDateTime::from(now);
        self.from <= now
            && now
                .checked_add(rest.try_into().unwrap_or(time::Duration::MAX))
                .is_some_and(|end| end <= self.to)
    }

    /// Why clients refuse the certificate at `now`, if they do.
    pub fn problem(&self, now: SystemTime) -> Option<String> {
        let now = OffsetDateTime::from(now);
        if now < self.from {
            return Some(format!("is valid from {} on, and now it is {}", self.from.date(), now.date()));
        }
        (now > self.to).then(|| format!("has expired on {}", self.to.date()))
    }
}
