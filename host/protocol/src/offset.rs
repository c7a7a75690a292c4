//! Offset tokens, as sent in `Stream-Next-Offset` and `?offset=`.
//!
//! A token is the position as 16 hex digits, a separator, and an 8-digit checksum that ties it to the stream.
//! The fixed width makes tokens sort by position. The checksum rejects altered tokens and those of other or
//! deleted streams, and from cluster version 17 those of other clusters. It guards against mistakes and is not a secret.
//!
//! The shape is the version: another format must differ in length or separator, so that it is never misread.

use crate::hex;
use headwater_node_metadata::{OffsetSalt, Position, Stream, StreamId, View};
use http::HeaderValue;
use std::fmt;

/// The requested start of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offset {
    /// `-1` or absent: from the first retained position.
    Start,
    /// `now`: from the tail.
    Now,
    /// A token.
    Token(Token),
}

/// A well-formed token, not yet compared with a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Token {
    position: Position,
    separator: Separator,
    check: u32,
}

/// Fixed for the life of a stream, because clients compare offsets as strings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Separator {
    /// Streams created at cluster version 14, and their forks.
    #[default]
    Underscore,
    /// All other streams. The Yjs server increments a number after an underscore, which breaks the checksum.
    Hyphen,
}

impl Separator {
    fn as_char(self) -> char {
        match self {
            Separator::Underscore => '_',
            Separator::Hyphen => '-',
        }
    }
}

/// Why an offset was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadOffset {
    /// Not a token, `-1` or `now`.
    #[error("the offset is malformed: use `-1`, `now`, or a value of Stream-Next-Offset as it was given")]
    Malformed,
    /// Well formed, but issued by another stream.
    #[error("the offset was not issued by this stream")]
    Alien,
    /// Issued for records that were later lost.
    #[error("the data at this offset was lost; resume from {next}")]
    Lost {
        /// The stream's last offset before the lost records.
        next: Token,
    },
}

/// Length of a token.
pub const TOKEN_LEN: usize = 25;

/// The start offset of the protocol's reference servers, which programs written for them use as a constant. It is
/// longer than a token, so no stream has issued it.
pub const ORIGIN: &str = "0000000000000000_0000000000000000";

/// Parses an offset sent by a client. The start offset of the reference servers, which is all zeros, means `-1`.
pub fn parse(text: &str) -> Result<Offset, BadOffset> {
    match text {
        "-1" | ORIGIN => Ok(Offset::Start),
        "now" => Ok(Offset::Now),
        _ => token(text).map(Offset::Token).ok_or(BadOffset::Malformed),
    }
}

/// Parses a fork offset, which has the same forms as any other.
pub(crate) fn parse_fork(text: &str) -> Result<Offset, BadOffset> {
    parse(text)
}

fn token(text: &str) -> Option<Token> {
    if text.len() != TOKEN_LEN {
        return None;
    }
    let separator = if text.contains('_') { Separator::Underscore } else { Separator::Hyphen };
    let (position, check) = text.split_once(separator.as_char())?;
    let position = Position(hex(position, 16)?);
    let check = u32::try_from(hex(check, 8)?).ok()?;
    Some(Token { position, separator, check })
}

/// Parses exactly this many lower-case hex digits, so that each value has one spelling.
fn hex(text: &str, digits: usize) -> Option<u64> {
    let plain = text.len() == digits && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
    plain.then(|| u64::from_str_radix(text, 16).ok()).flatten()
}

impl Token {
    /// Returns the position if this lineage issued the token.
    pub fn position(self, lineage: &Lineage) -> Result<Position, BadOffset> {
        if self == lineage.token(self.position) {
            return Ok(self.position);
        }
        let mut losses = lineage.sources.iter().take(lineage.losses);
        let lost = losses
            .find(|(at, issuer)| self.position > *at && self == lineage.token_of(*issuer, self.position));
        let back = |(at, _): &(Position, _)| BadOffset::Lost { next: lineage.token(*at) };
        Err(lost.map_or(BadOffset::Alien, back))
    }

    fn to_ascii(self) -> [u8; TOKEN_LEN] {
        let mut text = [self.separator.as_char() as u8; TOKEN_LEN];
        text[..16].copy_from_slice(&hex::digits::<16>(self.position.0));
        text[17..].copy_from_slice(&hex::digits::<8>(self.check.into()));
        text
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(str::from_utf8(&self.to_ascii()).map_err(|_| fmt::Error)?)
    }
}

impl From<Token> for HeaderValue {
    fn from(token: Token) -> HeaderValue {
        HeaderValue::from_bytes(&token.to_ascii()).expect("hex digits are a header value")
    }
}

/// The offset lineage of a stream. A fork shares the offsets of inherited data with its source. After data
/// loss or a restore, a stream likewise keeps its earlier offsets up to that point.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lineage {
    stream: StreamId,
    /// Ancestors and the positions up to which they apply, nearest first.
    sources: Vec<(Position, StreamId)>,
    /// How many leading sources are this stream before a data loss.
    losses: usize,
    separator: Separator,
    salt: OffsetSalt,
}

impl Lineage {
    /// Returns the lineage of a stream.
    pub fn of(view: &View, stream: &Stream) -> Lineage {
        let mut sources = Vec::new();
        let mut part = stream;
        loop {
            sources.extend(part.losses.iter().rev());
            let Some(fork) = part.fork else { break };
            let Some(source) = view.stream(fork.source) else { break };
            sources.push((fork.at, source.offsets));
            part = source;
        }
        let separator = if view.predates_v15(part.id) { Separator::Underscore } else { Separator::Hyphen };
        Lineage {
            stream: stream.offsets,
            sources,
            losses: stream.losses.len(),
            separator,
            salt: view.offset_salt(),
        }
    }

    /// Identifies the lineage. Changes after each data loss or restore.
    pub fn id(&self) -> StreamId {
        self.stream
    }

    /// Identifies the stream's data up to `end`, also among clusters. A later loss or restore does not change it.
    pub fn tag(&self, end: Position) -> u64 {
        self.salt.key(self.issuer_among(&self.sources[..self.losses], end))
    }

    /// Identifies the stream with this id, also among clusters.
    pub fn stream_key(&self, id: StreamId) -> u64 {
        self.salt.key(id)
    }

    /// Whether the offset of `position` comes from a fork's source, and so is valid in its other forks too.
    pub fn is_inherited(&self, position: Position) -> bool {
        self.sources.get(self.losses).is_some_and(|(until, _)| position <= *until)
    }

    fn token(&self, position: Position) -> Token {
        self.token_of(self.issuer(position), position)
    }

    fn token_of(&self, issuer: StreamId, position: Position) -> Token {
        Token { position, separator: self.separator, check: check(self.salt.key(issuer), position) }
    }

    /// The stream that issued the offset of this position.
    fn issuer(&self, position: Position) -> StreamId {
        self.issuer_among(&self.sources, position)
    }

    fn issuer_among(&self, sources: &[(Position, StreamId)], position: Position) -> StreamId {
        let inherited = sources.iter().take_while(|(until, _)| position <= *until);
        inherited.last().map_or(self.stream, |(_, source)| *source)
    }
}

/// The lineage of a stream created at cluster version 14 that inherits nothing. Prefer [`Lineage::of`].
impl From<StreamId> for Lineage {
    fn from(stream: StreamId) -> Lineage {
        Lineage { stream, ..Lineage::default() }
    }
}

/// The token of a position.
pub fn encode(lineage: &Lineage, position: Position) -> String {
    lineage.token(position).to_string()
}

/// Appends the token of a position to `out`.
pub(crate) fn push(lineage: &Lineage, position: Position, out: &mut String) {
    out.push_str(str::from_utf8(&lineage.token(position).to_ascii()).expect("hex digits are text"));
}

/// The token as a header value.
pub fn header(lineage: &Lineage, position: Position) -> HeaderValue {
    lineage.token(position).into()
}

fn check(key: u64, position: Position) -> u32 {
    let mixed = mix(mix(key) ^ position.0);
    u32::try_from(mixed >> 32).unwrap_or_default()
}

/// The finaliser of SplitMix64.
fn mix(mut value: u64) -> u64 {
    value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn parses_sentinels() {
        assert_eq!(parse("-1"), Ok(Offset::Start));
        assert_eq!(parse("now"), Ok(Offset::Now));
    }

    #[test]
    fn a_stream_accepts_only_its_own_separator() {
        let old = Lineage::from(StreamId(1));
        let new = Lineage { separator: Separator::Hyphen, ..old.clone() };
        for (text, own, other) in
            [("0000000000000005_b1441d25", &old, &new), ("0000000000000005-b1441d25", &new, &old)]
        {
            assert_eq!(encode(own, Position(5)), text);
            assert_eq!(token(text).unwrap().position(own), Ok(Position(5)));
            assert_eq!(token(text).unwrap().position(other), Err(BadOffset::Alien));
        }
    }

    #[test]
    fn accepts_only_the_first_offset_of_the_reference_servers() {
        assert_ne!(ORIGIN.len(), TOKEN_LEN);
        assert_eq!(parse(ORIGIN), Ok(Offset::Start));
        assert_eq!(parse_fork(ORIGIN), Ok(Offset::Start));
        assert_eq!(parse("0000000000000000_0000000000000001"), Err(BadOffset::Malformed));
        assert_eq!(parse_fork("9999999999999999_9999999999999999"), Err(BadOffset::Malformed));
    }

    /// Clients generated from the OpenAPI document can send only what it describes.
    #[test]
    fn openapi_lists_the_sentinels() {
        let described: serde_json::Value = serde_json::from_str(crate::OPENAPI).unwrap();
        for name in ["Offset", "Last-Event-ID", "Stream-Fork-Offset"] {
            let schema = &described["components"]["parameters"][name]["schema"];
            assert_eq!(schema["anyOf"][0]["enum"], serde_json::json!(["-1", "now", ORIGIN]), "{name}");
        }
    }

    #[test]
    fn fork_shares_only_inherited_offsets() {
        let grown = |stream: u64, sources: &[(u64, u64)]| Lineage {
            stream: StreamId(stream),
            sources: sources.iter().map(|(at, source)| (Position(*at), StreamId(*source))).collect(),
            ..Lineage::default()
        };
        let source = grown(1, &[]);
        let fork = grown(2, &[(20, 1)]);
        let sibling = grown(3, &[(20, 1)]);
        // Forks of the fork, from before and after its own fork point.
        let early = grown(4, &[(10, 2), (20, 1)]);
        let late = grown(5, &[(30, 2), (20, 1)]);
        for (at, shared) in [
            (0, [true; 4]),
            (10, [true; 4]),
            (11, [true, true, false, true]),
            (20, [true, true, false, true]),
            (21, [false, false, false, false]),
        ] {
            let Ok(Offset::Token(token)) = parse(&encode(&source, Position(at))) else { panic!() };
            assert_eq!([&fork, &sibling, &early, &late].map(|it| token.position(it).is_ok()), shared, "{at}");
        }
        let Ok(Offset::Token(own)) = parse(&encode(&fork, Position(25))) else { panic!() };
        assert_eq!(
            [&source, &sibling, &early, &late].map(|it| own.position(it).is_ok()),
            [false, false, false, true]
        );
    }

    #[test]
    fn lost_offsets_point_to_the_gap() {
        let before = Lineage::from(StreamId(1));
        let sources = [(Position(30), StreamId(8)), (Position(10), StreamId(1))];
        let after = Lineage { stream: StreamId(9), sources: sources.into(), losses: 2, ..Lineage::default() };
        let once =
            Lineage { stream: StreamId(8), sources: [sources[1]].into(), losses: 1, ..Lineage::default() };
        let read = |lineage: &Lineage, at| match parse(&encode(lineage, Position(at))) {
            Ok(Offset::Token(token)) => token.position(&after),
            other => panic!("{other:?}"),
        };
        let lost = |lineage: &Lineage, at| {
            let Ok(Offset::Token(next)) = parse(&encode(lineage, Position(at))) else { panic!() };
            Err(BadOffset::Lost { next })
        };

        for at in [0, 10] {
            assert_eq!(read(&before, at), Ok(Position(at)));
        }
        for at in [11, 30, 31] {
            assert_eq!(read(&before, at), lost(&before, 10), "{at}");
        }
        for at in [10, 11, 30] {
            assert_eq!(read(&once, at), Ok(Position(at)));
        }
        assert_eq!(read(&once, 31), lost(&once, 30));
        assert_eq!(read(&after, 31), Ok(Position(31)));
        assert_eq!(read(&StreamId(7).into(), 31), Err(BadOffset::Alien));

        // A fork that lost its first own records resumes from the end of its inherited data.
        let inherited = [(Position(10), StreamId(2)), (Position(10), StreamId(1))];
        let fork =
            Lineage { stream: StreamId(9), sources: inherited.into(), losses: 1, ..Lineage::default() };
        let Ok(Offset::Token(lost)) = parse(&encode(&StreamId(2).into(), Position(15))) else { panic!() };
        let Err(BadOffset::Lost { next }) = lost.position(&fork) else { panic!("expected a lost offset") };
        assert_eq!(next.position(&fork), Ok(Position(10)));
    }

    #[test]
    fn rejects_other_token_formats() {
        let token = encode(&StreamId(7).into(), Position(1));
        for text in
            [format!("{token}_2"), format!("{token}00"), format!("2_{token}"), token.replace('_', "v")]
        {
            assert_eq!(parse(&text), Err(BadOffset::Malformed), "{text}");
            assert_eq!(parse_fork(&text), Err(BadOffset::Malformed), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_offsets() {
        let long = "0".repeat(1024);
        let forty = "1".repeat(40);
        let upper = encode(&StreamId(7).into(), Position(0xabcdef)).to_uppercase();

        for text in [
            "",
            "-2",
            "-1 ",
            "NOW",
            "+1",
            "0x10",
            "0",
            "1",
            "9223372036854775808",
            "18446744073709551615",
            "0,1",
            "0 1",
            "\0",
            "../x",
            "now ",
            "é",
            "0000000000000000.00000000",
            "0000000000000000-0000000_",
            "-000000000000000-00000000",
            long.as_str(),
            forty.as_str(),
            upper.as_str(),
        ] {
            assert_eq!(parse(text), Err(BadOffset::Malformed), "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn round_trip(stream: u64, position: u64) {
            let text = encode(&StreamId(stream).into(), Position(position));
            prop_assert_eq!(text.len(), TOKEN_LEN);
            let Ok(Offset::Token(token)) = parse(&text) else { panic!("{text}") };
            prop_assert_eq!(token.position(&StreamId(stream).into()), Ok(Position(position)));
        }

        #[test]
        fn tokens_sort_by_position(stream: u64, a: u64, b: u64) {
            let (ta, tb) = (encode(&StreamId(stream).into(), Position(a)), encode(&StreamId(stream).into(), Position(b)));
            prop_assert_eq!(ta.cmp(&tb), a.cmp(&b));
        }

        #[test]
        fn rejects_foreign_tokens(stream in 0u64..1000, position in 0u64..1_000_000, step in 1u64..5) {
            let Ok(Offset::Token(token)) = parse(&encode(&StreamId(stream).into(), Position(position))) else { panic!() };
            prop_assert_eq!(token.position(&StreamId(stream + step).into()), Err(BadOffset::Alien));
            let moved = Token { position: Position(position + step), ..token };
            prop_assert_eq!(moved.position(&StreamId(stream).into()), Err(BadOffset::Alien));
        }

        #[test]
        fn never_panics(text: String) {
            let _ = parse(&text);
        }
    }
}
