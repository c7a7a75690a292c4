//! The validity period of an X.509 certificate, which rustls does not expose.

use anyhow::{Context, Result, ensure};
use std::time::{Duration, UNIX_EPOCH};
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::{self, Decode, Reader, SliceReader, Tag};
use x509_cert::time::Time;

/// The serial number, the signature's algorithm and the issuer.
const FIELDS_BEFORE_VALIDITY: usize = 3;

/// Both ends in seconds since 1970.
pub(crate) struct Validity {
    not_before: u64,
    pub not_after: u64,
}

impl Validity {
    /// Reads the period from a certificate in DER.
    pub(crate) fn of(certificate: &[u8]) -> Result<Validity> {
        Validity::decode(certificate).context("it is not an X.509 certificate")
    }

    /// Decodes nothing else, because the library rejects some valid fields, such as identifiers with a UUID.
    fn decode(certificate: &[u8]) -> der::Result<Validity> {
        let mut parts = enter(&mut SliceReader::new(certificate)?)?;
        let mut fields = enter(&mut parts)?;

        let has_version = Tag::peek(&fields)?.is_context_specific();
        for _ in 0..usize::from(has_version) + FIELDS_BEFORE_VALIDITY {
            fields.tlv_bytes()?;
        }

        let mut period = enter(&mut fields)?;
        // The library has no dates before 1970, and some tools start the period in the year 1.
        let not_before = Time::from_der(period.tlv_bytes()?).map_or(0, seconds);
        let not_after = seconds(period.decode()?);
        Ok(Validity { not_before, not_after })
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

/// Takes the next element, and returns a reader of its contents.
fn enter<'a>(reader: &mut SliceReader<'a>) -> der::Result<SliceReader<'a>> {
    SliceReader::new(AnyRef::decode(reader)?.value())
}

fn seconds(time: Time) -> u64 {
    time.to_unix_duration().as_secs()
}

/// Formats seconds since 1970.
pub(crate) fn show_time(seconds: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}
