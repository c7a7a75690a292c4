//! Incremental gzip and zstd, at levels that favour speed. Pure.

use super::negotiate::Coding;
use sirocco::Format;
use sirocco::deflate::{Level, Writer};
use std::io::{self, Write};

/// A window of 128 KiB keeps the encoder small.
const ZSTD_WINDOW_LOG: u32 = 17;

pub(crate) enum Encoder {
    Gzip(Writer<Vec<u8>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    pub(crate) fn new(coding: Coding) -> io::Result<Encoder> {
        Ok(match coding {
            Coding::Gzip => Encoder::Gzip(Writer::new(Format::Gzip, Level::FASTEST, Vec::new())),
            Coding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                Encoder::Zstd(encoder)
            }
        })
    }

    /// Consumes `input` and returns the output that is ready, which may be none.
    pub(crate) fn encode(&mut self, input: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Encoder::Gzip(encoder) => {
                encoder.write_all(input)?;
                // Otherwise the work is left to a later call, which may run in place because its own input is short.
                encoder.flush()?;
                Ok(std::mem::take(encoder.get_mut()))
            }
            Encoder::Zstd(encoder) => {
                encoder.write_all(input)?;
                Ok(std::mem::take(encoder.get_mut()))
            }
        }
    }

    /// Consumes the last `input` and returns the rest of the output.
    pub(crate) fn finish(self, input: &[u8]) -> io::Result<Vec<u8>> {
        match self {
            Encoder::Gzip(mut encoder) => {
                encoder.write_all(input)?;
                encoder.finish()
            }
            Encoder::Zstd(mut encoder) => {
                encoder.write_all(input)?;
                encoder.finish()
            }
        }
    }
}
