//! The validity period of an X.509 certificate, which rustls does not expose.

use anyhow::{Result, anyhow, ensure};
use std::time::{Duration, UNIX_EPOCH};
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, Tag};

/// Both ends in seconds since 1970.
pub struct Validity {
    not_before: u64,
    pub not_after: u64,
}

impl Validity {
    /// Reads the period from a certificate in DER.
    pub fn of(certificate: &[u8]) -> Result<Validity> {
        read(certificate).map_err(|_| anyhow!("it is not an X.509 certificate"))
    }

    /// Fails unless the period includes `now`.
    pub fn check(&self, now: u64) -> Result<()> {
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
pub fn show_time(seconds: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)).to_string()
}

/// Follows RFC 5280, section 4.1.
fn read(certificate: &[u8]) -> ASN1Result<Validity> {
    let signed = fields(certificate)?.into_iter().next().unwrap_or_default();
    let signed = fields(&signed)?;
    let has_version = signed.first().is_some_and(|first| {
        yasna::parse_der(first, |field| field.read_tagged_der()).is_ok_and(|it| it.tag() == Tag::context(0))
    });
    // The serial number, signature algorithm and issuer come first.
    let validity = signed.into_iter().nth(usize::from(has_version) + 3).unwrap_or_default();
    yasna::parse_der(&validity, |validity| {
        validity.read_sequence(|ends| {
            Ok(Validity { not_before: time(ends.next())?, not_after: time(ends.next())? })
        })
    })
}

fn fields(sequence: &[u8]) -> ASN1Result<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |sequence| sequence.collect_sequence_of(|field| field.read_der()))
}

fn time(field: BERReader<'_, '_>) -> ASN1Result<u64> {
    let seconds = match field.lookahead_tag()? == TAG_UTCTIME {
        true => field.read_utctime()?.datetime().unix_timestamp(),
        false => field.read_generalized_time()?.datetime().unix_timestamp(),
    };
    Ok(u64::try_from(seconds).unwrap_or(0))
}
