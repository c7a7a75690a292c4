//! Incremental gzip and zstd, at levels that favour speed. Pure.

use super::negotiate::Coding;
use flate2::write::GzEncoder;
use std::io::{self, Write};

/// A window of 128 KiB keeps the encoder small.
const ZSTD_WINDOW_LOG: u32 = 17;

pub(crate) enum Encoder {
    Gzip(Box<GzEncoder<Vec<u8>>>),
    Zstd(zstd::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    pub(crate) fn new(coding: Coding) -> io::Result<Encoder> {
        Ok(match coding {
            Coding::Gzip => Encoder::Gzip(Box::new(GzEncoder::new(Vec::new(), flate2::Compression::fast()))),
            Coding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
                encoder.window_log(ZSTD_WINDOW_LOG)?;
                Encoder::Zstd(encoder)
            }
        })
    }

    /// Consumes `input` and returns the output that is ready, which may be none.
    pub(crate) fn encode(&mut self, input: &[u8], is_last: bool) -> io::Result<Vec<u8>> {
        let output = match self {
            Encoder::Gzip(encoder) => {
                encoder.write_all(input)?;
                if is_last {
                    encoder.try_finish()?;
                }
                encoder.get_mut()
            }
            Encoder::Zstd(encoder) => {
                encoder.write_all(input)?;
                if is_last {
                    encoder.do_finish()?;
                }
                encoder.get_mut()
            }
        };
        Ok(std::mem::take(output))
    }
}
