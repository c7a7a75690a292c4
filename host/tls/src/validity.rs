//! The validity period of an X.509 certificate, which rustls does not expose.

use anyhow::{Context, Result, ensure};
use std::time::{Duration, UNIX_EPOCH};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::Decode;

/// Both ends in seconds since 1970.
pub(crate) struct Validity {
    not_before: u64,
    pub not_after: u64,
}

impl Validity {
    /// Reads the period from a certificate in DER.
    pub(crate) fn of(certificate: &[u8]) -> Result<Validity> {
        // `Raw` accepts the overlong serial numbers that some authorities issue.
        let certificate =
            CertificateInner::<Raw>::from_der(certificate).context("it is not an X.509 certificate")?;
        let period = certificate.tbs_certificate().validity();
        Ok(Validity {
            not_before: period.not_before.to_unix_duration().as_secs(),
            not_after: period.not_after.to_unix_duration().as_secs(),
        })
    }

    /// Fails unless the period includes `now`.
    pub(crate) fn check(&self, now: u64) -> Result<()> {
        ensure!(now <= self.not_after, "it expired at {}; renew it", show_time(self.not_after));
        ensure!(
            now >= self.not_before,
            "it is not valid before {}; check this machine's clock",
            show_time(self.not_before)
        );
        Ok(())
    }
}

/// Formats seconds since 1970.
pub(crate) fn show_time(seconds: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}
