//! When a client certificate expires, and when its expiry deserves an operator's attention.
//!
//! A certificate is *expiring* during a warning period before and after its expiry. The period depends on the
//! certificate's lifetime, so that a fleet that renews short-lived certificates on time raises no alarm.

use std::ops::RangeInclusive;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use x509_parser::prelude::{FromDer as _, Validity};

use super::der::{fields_from_algorithm, first_element};
use super::timestamp::Timestamp;

const HOUR_S: u32 = 3600;
const DAY_S: u32 = 24 * HOUR_S;

/// The warning periods, longest first.
pub(super) const WARNING_PERIODS_S: [u32; 6] =
    [30 * DAY_S, 7 * DAY_S, 3 * DAY_S, 12 * HOUR_S, 2 * HOUR_S, 300];

/// A certificate's lifetime is at least this many warning periods. Automatic renewal usually happens by 90%.
const PERIODS_PER_LIFETIME: i64 = 10;

/// Times are rounded to this many slots per warning period, which bounds the work of counting a fleet.
const SLOTS_PER_PERIOD: u32 = 30;

/// The validity ends within this much Base64, unless the issuer has a very long name.
const USUAL_PREFIX_BYTES: usize = 320;

static IS_BASE64_DIGIT: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0_u8);
    while byte.is_ascii() {
        table[byte as usize] = byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
        byte += 1;
    }
    table
};

/// A warning period in seconds, and a time in slots of that period since 1970.
pub(super) type ExpirySlot = (u32, i64);

/// The expiry of one certificate. A later expiry is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct CertificateExpiry {
    /// The certificate's `notAfter`, in seconds since 1970.
    pub not_after_s: i64,
    /// Saturates at 68 years, far beyond the lifetime of the longest warning period.
    pub(super) lifetime_s: i32,
}

impl CertificateExpiry {
    /// Stands for `None` in a stored certificate, where an `Option` would take more memory.
    pub(super) const UNKNOWN: Self = Self { not_after_s: i64::MAX, lifetime_s: 0 };

    /// Reads the first certificate of a stored PEM text. `None` if there is none, as after an import by digest.
    pub fn of_pem(text: &str) -> Option<Self> {
        let (_, rest) = text.split_once("CERTIFICATE-----")?;
        let body = rest.split('-').next()?.as_bytes();
        body.get(..USUAL_PREFIX_BYTES).and_then(Self::of_base64).or_else(|| Self::of_base64(body))
    }

    /// Reads a certificate, or any prefix that includes its validity.
    fn of_base64(body: &[u8]) -> Option<Self> {
        let (mut digits, mut count) = (vec![0; body.len()], 0);
        // Without branches, which the processor cannot predict in Base64.
        for &byte in body {
            digits[count] = byte;
            count += usize::from(IS_BASE64_DIGIT[usize::from(byte)]);
        }
        // The last bytes belong to the signature, so the padding does not matter.
        digits.truncate(count / 4 * 4);
        let der = STANDARD.decode(digits).ok()?;
        let (_algorithm, fields) = first_element(fields_from_algorithm(&der)?)?;
        let (_issuer, fields) = first_element(fields)?;
        let (_, validity) = Validity::from_der(fields).ok()?;
        let not_after_s = validity.not_after.timestamp();
        let lifetime_s = (not_after_s - validity.not_before.timestamp()).clamp(0, i32::MAX.into()) as i32;
        Some(Self { not_after_s, lifetime_s })
    }

    /// Seconds until the expiry; negative afterwards.
    pub fn remaining_s(self, now: Timestamp) -> i64 {
        self.not_after_s - now.seconds().cast_signed()
    }

    /// Whether the expiry is at most one warning period before or after `now`.
    pub fn is_expiring(self, now: Timestamp) -> bool {
        self.slot().is_some_and(|slot| expiring_slots(slot.0, now).contains(&slot))
    }

    /// `None` if the lifetime is too short for any warning period.
    pub(super) fn slot(self) -> Option<ExpirySlot> {
        let fits = |period_s: &u32| i64::from(*period_s) * PERIODS_PER_LIFETIME <= i64::from(self.lifetime_s);
        let period_s = WARNING_PERIODS_S.into_iter().find(fits)?;
        Some((period_s, slot_number(period_s, self.not_after_s)))
    }
}

/// The slots of the certificates with this warning period that are expiring at `now`.
pub(super) fn expiring_slots(period_s: u32, now: Timestamp) -> RangeInclusive<ExpirySlot> {
    let (current, reach) = (slot_number(period_s, now.seconds().cast_signed()), i64::from(SLOTS_PER_PERIOD));
    (period_s, current - reach)..=(period_s, current + reach)
}

fn slot_number(period_s: u32, time_s: i64) -> i64 {
    time_s.div_euclid(i64::from(period_s / SLOTS_PER_PERIOD))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_validity_is_found_before_across_and_after_the_usual_prefix() {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        for length in 120..200 {
            let mut params = rcgen::CertificateParams::default();
            params.distinguished_name.push(rcgen::DnType::CommonName, "a".repeat(length));
            params.not_after = rcgen::date_time_ymd(2030, 1, 1);
            let expiry = CertificateExpiry::of_pem(&params.self_signed(&key).unwrap().pem());
            assert_eq!(expiry.map(|it| it.not_after_s), Some(1_893_456_000), "{length}");
        }
    }
}
