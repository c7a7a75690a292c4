//! Chooses a content coding (RFC 9110, section 12.5.3). Pure.

use headwater_node_protocol::{fields, media};
use http::{HeaderMap, HeaderValue, header};

/// A supported content coding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coding {
    Gzip,
    Zstd,
}

impl Coding {
    /// The coding that the client prefers, unless that is no compression.
    ///
    /// gzip wins a tie. A relay may pass on a browser's list although it decodes only gzip, as Node 20's `fetch` does.
    pub(crate) fn preferred(headers: &HeaderMap) -> Option<Coding> {
        let Weights { gzip, zstd, identity, any } = Weights::of(headers);
        let [gzip, zstd, identity] = [gzip, zstd, identity].map(|weight| weight.or(any).unwrap_or(0.0));
        let (coding, weight) = if zstd > gzip { (Coding::Zstd, zstd) } else { (Coding::Gzip, gzip) };
        (weight > 0.0 && weight >= identity).then_some(coding)
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Coding::Gzip => "gzip",
            Coding::Zstd => "zstd",
        }
    }

    /// The entity tag of the compressed variant. It is weak because the bytes depend on the library version.
    pub(crate) fn etag(self, identity: &HeaderValue) -> HeaderValue {
        let opaque = identity.to_str().unwrap_or_default().trim_matches('"');
        HeaderValue::try_from(format!("W/\"{opaque}:{}\"", self.name())).expect("the tag is visible ASCII")
    }
}

/// Whether the client rules out an uncompressed response.
pub(super) fn refuses_identity(headers: &HeaderMap) -> bool {
    let weights = Weights::of(headers);
    weights.identity.or(weights.any) == Some(0.0)
}

/// The weights that `Accept-Encoding` states.
#[derive(Default)]
struct Weights {
    gzip: Option<f32>,
    zstd: Option<f32>,
    identity: Option<f32>,
    any: Option<f32>,
}

impl Weights {
    fn of(headers: &HeaderMap) -> Weights {
        let mut weights = Weights::default();
        for element in fields::list(headers, header::ACCEPT_ENCODING) {
            let element = String::from_utf8_lossy(element).to_ascii_lowercase();
            let (name, weight) = element.split_once(';').unwrap_or((&element, "q=1"));
            let weight = parse_weight(weight).unwrap_or(0.0);
            match name.trim() {
                "gzip" | "x-gzip" => weights.gzip = Some(weight),
                "zstd" => weights.zstd = Some(weight),
                "identity" => weights.identity = Some(weight),
                "*" => weights.any = Some(weight),
                _ => {}
            }
        }
        weights
    }
}

fn parse_weight(parameter: &str) -> Option<f32> {
    let (name, value) = parameter.split_once('=')?;
    value.trim().parse().ok().filter(|weight| name.trim() == "q" && (0.0..=1.0).contains(weight))
}

/// Whether the content type is a form of text, JSON or XML.
pub(crate) fn is_compressible(content_type: &str) -> bool {
    let format = media::essence(content_type).rsplit(['/', '+']).next().unwrap_or_default();
    let formats = ["json", "ndjson", "x-ndjson", "jsonl", "json-seq", "xml"];
    media::is_text(content_type) || formats.iter().any(|known| known.eq_ignore_ascii_case(format))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_weight_wins() {
        let gzip = [
            "gzip, deflate, br, zstd",
            "zstd\ngzip",
            "X-GZIP",
            "*",
            "zstd;q=0.5, gzip ; Q=0.6",
            "zstd;q=0,*",
            "br\n,gzip;q=0.001",
        ];
        let zstd = ["zstd", "gzip;q=0.9\nzstd", "gzip;q=0, *", "identity, zstd;q=1.000"];
        let none =
            ["", "identity", "br", "gzip;q=0", "*;q=0", "gzip;q=0.5, identity", "gzip;q=nan", "gzip;q=2"];
        for (values, expected) in
            [(&gzip[..], Some(Coding::Gzip)), (&zstd, Some(Coding::Zstd)), (&none, None)]
        {
            for value in values {
                let lines =
                    value.lines().map(|line| (header::ACCEPT_ENCODING, HeaderValue::from_static(line)));
                assert_eq!(Coding::preferred(&lines.collect()), expected, "{value}");
            }
        }
    }

    #[test]
    fn only_text_formats_are_compressible() {
        for text in
            ["text/csv", "Application/JSON; charset=utf-8", "application/ld+json", "application/x-ndjson"]
        {
            assert!(is_compressible(text), "{text}");
        }
        for binary in ["application/octet-stream", "image/png", "application/json+gzip", "a/b; c=d/json"] {
            assert!(!is_compressible(binary), "{binary}");
        }
    }
}
