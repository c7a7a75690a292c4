//! Guards against request smuggling: rejects requests with both `Content-Length` and `Transfer-Encoding` (RFC
//! 9112, 6.3).
//!
//! hyper ignores the length in that case, so a proxy may frame the same bytes differently. This wrapper
//! tracks HTTP/1 framing between the socket and hyper and replaces the colon of the second header with an
//! invalid byte, which makes hyper respond 400 and close. It does the same to a bare line feed in chunked
//! trailers, which parsers disagree on. It never adds or removes bytes. Input that it cannot track is
//! rejected by hyper.

use headwater_env::Connection;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A connection whose ambiguous heads and trailers hyper rejects.
pub struct Guarded {
    inner: Box<dyn Connection>,
    framing: Framing,
    /// Called when a request is invalidated.
    rejected: Box<dyn Fn() + Send>,
}

impl Guarded {
    /// Guards a connection; `rejected` is called when something in it is rejected.
    pub fn new(inner: Box<dyn Connection>, rejected: impl Fn() + Send + 'static) -> Guarded {
        Guarded { inner, framing: Framing::default(), rejected: Box::new(rejected) }
    }

    /// The length of the longest HTTP/1 head so far, complete or not.
    pub fn longest_head(&self) -> usize {
        self.framing.longest_head
    }

    /// Whether the input so far ends inside an HTTP/1 head.
    pub fn is_inside_head(&self) -> bool {
        self.framing.head_start.is_some()
    }

    /// Whether the connection has turned out to be HTTP/2.
    pub fn is_http2(&self) -> bool {
        self.framing.is_http2
    }
}

impl AsyncRead for Guarded {
    /// Most polls find no input, so they should not pay for the scanner's stack frame.
    #[inline]
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.inner).poll_read(context, buffer);
        if let Poll::Ready(Ok(())) = &polled
            && self.framing.follow(&mut buffer.filled_mut()[before..])
        {
            (self.rejected)();
        }
        polled
    }
}

impl AsyncWrite for Guarded {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }
}

/// A byte that no header may have, in its name or its value.
const INVALID_BYTE: u8 = 0;
const CONTENT_LENGTH: &[u8] = b"content-length:";
const TRANSFER_ENCODING: &[u8] = b"transfer-encoding:";

/// The parser state of an HTTP/1 connection. HTTP/2 passes through unchanged.
#[derive(Debug, Default)]
struct Framing {
    at: At,
    head: Head,
    /// The bytes of all earlier input.
    position: usize,
    /// Where the current head begins, until it is complete.
    head_start: Option<usize>,
    longest_head: usize,
    is_http2: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Head {
    length: Option<u64>,
    chunked: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum At {
    /// Before the first byte of a request line: empty lines are passed over.
    #[default]
    Between,
    /// After this many bytes of the HTTP/2 preface.
    Preface(usize),
    /// At the start of a header line.
    Line,
    /// In a line that does not affect framing.
    Ignored,
    /// After this many bytes of [`CONTENT_LENGTH`].
    LengthName(usize),
    /// After this many bytes of [`TRANSFER_ENCODING`].
    EncodingName(usize),
    /// In the value of `Content-Length`.
    Length(u64),
    /// So many bytes of the body are to come.
    Body(u64),
    /// In the line with a chunk's size.
    Size(u64),
    /// After the digits of that line.
    Extension(u64),
    /// In a chunk and the line end behind it.
    Chunk(u64),
    /// In the lines behind the last chunk.
    Trailer(Trailer),
    /// Not to be followed: HTTP/2, or something that hyper rejects.
    Lost,
}

/// Where in the trailers of a chunked body, as hyper reads them: only both bytes of a line end count as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trailer {
    /// A line begins.
    Start,
    Line,
    /// After the carriage return of a line.
    LineEnd,
    /// After that of the empty line.
    End,
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0";

impl Framing {
    /// Scans input. Returns true if it invalidated a byte.
    #[inline(never)]
    fn follow(&mut self, bytes: &mut [u8]) -> bool {
        let invalidated = self.scan(bytes);
        self.position = self.position.wrapping_add(bytes.len());
        self.measure_head(0);
        invalidated
    }

    /// Records the length of the current head, up to `offset` in the new input.
    fn measure_head(&mut self, offset: usize) {
        if let Some(start) = self.head_start {
            self.longest_head = self.longest_head.max(self.position.wrapping_add(offset).wrapping_sub(start));
        }
    }

    fn scan(&mut self, bytes: &mut [u8]) -> bool {
        let mut invalidated = false;
        let mut next = 0;
        while next < bytes.len() {
            let left = (bytes.len() - next) as u64;
            if let At::Body(more) | At::Chunk(more) = self.at {
                let skipped = more.min(left);
                next += skipped as usize;
                self.skip(skipped);
                continue;
            }
            if self.at == At::Lost {
                return invalidated;
            }

            if self.at == At::Line {
                next += self.pass_name(&bytes[next..]);
            }
            if self.at == At::Ignored {
                let Some(length) = memchr::memchr(b'\n', &bytes[next..]) else { break };
                next += length + 1;
                self.at = At::Line;
                continue;
            }
            if let At::Length(length) = self.at {
                next += self.pass_length(length, &bytes[next..]);
                continue;
            }

            if self.step(bytes[next], next) {
                bytes[next] = INVALID_BYTE;
                invalidated = true;
            }
            next += 1;
        }
        invalidated
    }

    /// A shortcut for the lines that begin like `Content-Length`, as most do. Returns how many bytes it has passed.
    fn pass_name(&mut self, line: &[u8]) -> usize {
        let Some(start @ [b'c' | b'C', ..]) = line.get(..CONTENT_LENGTH.len()) else { return 0 };
        let colon = CONTENT_LENGTH.len() - 1;
        let is_usual_spelling = start == b"Content-Length:" || start == CONTENT_LENGTH;
        if is_usual_spelling || (start[colon] == b':' && start.eq_ignore_ascii_case(CONTENT_LENGTH)) {
            self.at = At::LengthName(colon);
            return colon;
        }
        self.at = At::Ignored;
        0
    }

    /// Continues the value of `Content-Length`, up to the end of its line. Returns how many bytes it has passed.
    fn pass_length(&mut self, mut length: u64, bytes: &[u8]) -> usize {
        for (index, &byte) in bytes.iter().enumerate() {
            match byte {
                b'0'..=b'9' => length = length.saturating_mul(10).saturating_add(u64::from(byte - b'0')),
                b'\n' => {
                    self.head.length = Some(length);
                    self.at = At::Line;
                    return index + 1;
                }
                // hyper rejects an invalid length.
                _ => {}
            }
        }
        self.at = At::Length(length);
        bytes.len()
    }

    fn skip(&mut self, bytes: u64) {
        self.at = match self.at {
            At::Body(more) if more > bytes => At::Body(more - bytes),
            At::Chunk(more) if more > bytes => At::Chunk(more - bytes),
            At::Chunk(_) => At::Size(0),
            _ => At::Between,
        };
    }

    /// Scans one byte outside a body, at `offset` in the new input. Returns true if it must be invalidated.
    fn step(&mut self, byte: u8, offset: usize) -> bool {
        self.at = match (self.at, byte.to_ascii_lowercase()) {
            (At::Between, b'\r' | b'\n') => At::Between,
            (At::Between, _) => {
                self.head = Head::default();
                self.head_start = Some(self.position.wrapping_add(offset));
                if byte == PREFACE[0] { At::Preface(1) } else { At::Ignored }
            }
            (At::Preface(seen), _) if byte == PREFACE[seen] => {
                if seen + 1 == PREFACE.len() {
                    self.head_start = None;
                    self.is_http2 = true;
                    At::Lost
                } else {
                    At::Preface(seen + 1)
                }
            }
            (At::Line, b'\r') => At::Line,
            (At::Line, b'\n') => {
                self.measure_head(offset + 1);
                self.head_start = None;
                self.body()
            }
            (At::Line, b'c') => At::LengthName(1),
            (At::Line, b't') => At::EncodingName(1),
            (At::LengthName(seen), lower) if lower == CONTENT_LENGTH[seen] => {
                if lower == b':' {
                    self.at = At::Length(0);
                    return self.head.chunked;
                }
                At::LengthName(seen + 1)
            }
            (At::EncodingName(seen), lower) if lower == TRANSFER_ENCODING[seen] => {
                if lower == b':' {
                    self.at = At::Ignored;
                    self.head.chunked = true;
                    return self.head.length.is_some();
                }
                At::EncodingName(seen + 1)
            }
            (At::Preface(_) | At::Line | At::LengthName(_) | At::EncodingName(_), _) => {
                if byte == b'\n' {
                    At::Line
                } else {
                    At::Ignored
                }
            }
            (At::Size(size), _) if byte.is_ascii_hexdigit() => {
                let digit = u64::from(char::from(byte).to_digit(16).unwrap_or_default());
                match size.checked_mul(16) {
                    Some(size) => At::Size(size + digit),
                    None => At::Lost,
                }
            }
            (At::Size(0) | At::Extension(0), b'\n') => At::Trailer(Trailer::Start),
            (At::Size(size) | At::Extension(size), b'\n') => match size.checked_add(2) {
                Some(with_end) => At::Chunk(with_end),
                None => At::Lost,
            },
            (At::Size(size) | At::Extension(size), _) => At::Extension(size),
            (At::Trailer(Trailer::Start), b'\r') => At::Trailer(Trailer::End),
            (At::Trailer(Trailer::Line), b'\r') => At::Trailer(Trailer::LineEnd),
            (At::Trailer(Trailer::Start | Trailer::Line), _) => {
                self.at = At::Trailer(Trailer::Line);
                return byte == b'\n';
            }
            (At::Trailer(Trailer::LineEnd), b'\n') => At::Trailer(Trailer::Start),
            (At::Trailer(Trailer::End), b'\n') => At::Between,
            (At::Trailer(_), _) => At::Lost,
            // `scan` passes these itself.
            (at @ (At::Ignored | At::Length(_) | At::Body(_) | At::Chunk(_) | At::Lost), _) => at,
        };
        false
    }

    /// The head is complete.
    fn body(&self) -> At {
        match (self.head.chunked, self.head.length) {
            (true, _) => At::Size(0),
            (false, Some(0) | None) => At::Between,
            (false, Some(length)) => At::Body(length),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// The output of the guard when the input arrives in reads of these lengths.
    fn through(input: &[u8], pieces: &[usize]) -> (Vec<u8>, usize) {
        let mut framing = Framing::default();
        let mut output = input.to_vec();
        let mut invalidated = 0;
        let mut at = 0;
        let mut turn = 0;
        while at < output.len() {
            let end = (at + pieces[turn % pieces.len()].max(1)).min(output.len());
            invalidated += usize::from(framing.follow(&mut output[at..end]));
            (at, turn) = (end, turn + 1);
        }
        (output, invalidated)
    }

    const CLEAN: &[&str] = &[
        "GET / HTTP/1.1\r\nhost: a\r\n\r\n",
        "POST / HTTP/1.1\r\nContent-Length: 5\r\n\r\nhello",
        "POST / HTTP/1.1\r\nX-Transfer-Encoding: chunked\r\nContent-Length: 2\r\n\r\nhe",
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n5;x=\"1\"\r\nhello\r\n0\r\nTrail: 1\r\n\r\n",
        "\r\nPOST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n",
        "PUT / HTTP/1.1\r\nContent-Length-Hint: 9\r\nTE: trailers\r\nTransfer-Encoding: chunked\r\n\r\nA\r\n0123456789\r\n0\r\n\r\n",
        "PUT / HTTP/1.1\nContent-Type: transfer-encoding:\nContent-Length:  10 \n\n0123456789",
        "POST / HTTP/1.1\r\nCONTENT-length: 2\r\n\r\nhe",
        // A body that looks like a head.
        "POST / HTTP/1.1\r\nContent-Length: 69\r\n\r\nGET / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Length: 3\r\n\r\n1234",
    ];
    const BOTH: &[&str] = &[
        "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\nContent-Length: 5\r\n\r\n",
        "POST / HTTP/1.1\r\ncontent-length: 5\r\nTRANSFER-ENCODING: chunked\r\n\r\n",
        "POST / HTTP/1.1\r\nCONTENT-length: 5\r\nTransfer-Encoding: chunked\r\n\r\n",
        "POST / HTTP/1.1\r\nContent-Length: x\r\nhost: a\r\nTransfer-Encoding: chunked\r\n\r\n",
    ];

    fn pieces() -> impl Strategy<Value = Vec<usize>> {
        prop::collection::vec(1usize..40, 1..8)
    }

    proptest! {
        #[test]
        fn valid_requests_pass_at_any_split(
            which in prop::collection::vec(0..CLEAN.len(), 1..6), pieces in pieces()
        ) {
            let input: String = which.iter().map(|at| CLEAN[*at]).collect();
            let (output, invalidated) = through(input.as_bytes(), &pieces);
            prop_assert_eq!(invalidated, 0);
            prop_assert_eq!(output, input.as_bytes());
        }

        #[test]
        fn first_ambiguous_head_is_invalidated_at_any_split(
            before in prop::collection::vec(0..CLEAN.len(), 0..4), both in 0..BOTH.len(), pieces in pieces()
        ) {
            let clean: String = before.iter().map(|at| CLEAN[*at]).collect();
            let input = format!("{clean}{}", BOTH[both]);
            let (output, invalidated) = through(input.as_bytes(), &pieces);
            prop_assert_eq!(invalidated, 1);
            prop_assert_eq!(&output[..clean.len()], clean.as_bytes());
            let changed: Vec<usize> = (0..input.len()).filter(|at| output[*at] != input.as_bytes()[*at]).collect();
            prop_assert_eq!(changed.len(), 1);
            prop_assert_eq!((input.as_bytes()[changed[0]], output[changed[0]]), (b':', INVALID_BYTE));
        }

        #[test]
        fn arbitrary_bytes_do_not_panic(input in prop::collection::vec(any::<u8>(), 0..400), pieces in pieces()) {
            let (output, _) = through(&input, &pieces);
            prop_assert_eq!(output.len(), input.len());
        }
    }

    /// A parser that ends the first message at the line feeds takes the next bytes for the head of a long body,
    /// and so misses the head that hyper reads next.
    #[test]
    fn line_feeds_in_trailers_cannot_hide_a_request() {
        let first = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n";
        let trailers = "x: y\n\nP / H\nContent-Length: 1000\n\n\r\n\r\n";
        let input = format!("{first}{trailers}{}", BOTH[0]);
        for pieces in [&[1][..], &[7, 30], &[1000]] {
            let (output, _) = through(input.as_bytes(), pieces);
            let (before, after) = output.split_at(first.len() + trailers.len());
            assert_eq!(
                before,
                input[..before.len()]
                    .replace("y\n\n", "y\0\0")
                    .replace("H\n", "H\0")
                    .replace("1000\n\n", "1000\0\0")
                    .as_bytes()
            );
            assert_eq!(after.iter().filter(|byte| **byte == INVALID_BYTE).count(), 1);
        }
    }

    #[test]
    fn http2_passes_unchanged() {
        let input = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\ntransfer-encoding: 1\ncontent-length: 2\n";
        assert_eq!(through(input, &[7]), (input.to_vec(), 0));
    }
}
