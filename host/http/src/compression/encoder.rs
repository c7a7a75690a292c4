//! Incremental gzip and zstd, at levels that favour speed. Pure.

use super::gzip::Gzip;
use super::negotiate::Coding;
use sirocco::deflate::Level;
use std::io::{self, Write};

/// A window of 128 KiB keeps the encoder small.
const ZSTD_WINDOW_LOG: u32 = 17;

pub(crate) enum Encoder {
    Gzip(Box<Gzip>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    pub(crate) fn new(coding: Coding) -> io::Result<Encoder> {
        Ok(match coding {
            Coding::Gzip => Encoder::Gzip(Box::new(Gzip::new())),
            Coding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                Encoder::Zstd(encoder)
            }
        })
    }

    /// Consumes `input` and returns the output that is ready, which may be none.
    pub(crate) fn encode(&mut self, input: &[u8], is_last: bool) -> io::Result<Vec<u8>> {
        match self {
            Encoder::Gzip(gzip) => Ok(gzip.encode(input, Level::FASTEST, is_last)),
            Encoder::Zstd(encoder) => {
                encoder.write_all(input)?;
                if is_last {
                    encoder.do_finish()?;
                }
                Ok(std::mem::take(encoder.get_mut()))
            }
        }
    }

    /// Like `encode`, but without compressing. Returns `None` for zstd, which is cheap enough.
    pub(crate) fn store(&mut self, input: &[u8], is_last: bool) -> Option<Vec<u8>> {
        match self {
            Encoder::Gzip(gzip) => Some(gzip.encode(input, Level::NONE, is_last)),
            Encoder::Zstd(_) => None,
        }
    }
}
