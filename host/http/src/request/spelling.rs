//! Handles request paths that are not in canonical form. Pure.

use crate::error::Problem;
use headwater_node_metadata::{View, canonical_name};
use http::Uri;
use percent_encoding::{CONTROLS, percent_decode_str, utf8_percent_encode};
use std::borrow::Cow;

/// The name that a path stands for: its canonical form, unless a stream is stored under exactly this path.
pub(crate) fn effective_name<'p>(view: &View, path: &'p str) -> Result<Cow<'p, str>, Problem> {
    let canonical = canonical_name(path);
    let is_stored = || view.stream_by_name(path).is_some_and(|stream| &*stream.name == path);
    if canonical == path || is_stored() {
        return Ok(path.into());
    }
    if is_ambiguous(path) { Err(Problem::ambiguous_path()) } else { Ok(canonical) }
}

/// Proxies disagree on what separates segments, and so on what `..` removes. One could authorize such a path as
/// a different stream.
fn is_ambiguous(path: &str) -> bool {
    let segments = || path.split('/').map(|segment| percent_decode_str(segment).decode_utf8_lossy());
    segments().any(|segment| segment == "..")
        && (path.contains("//") || segments().any(|segment| segment.contains(['/', '\\'])))
}

/// The request target in ASCII, for a redirect. `None` if escaping it would address another stream.
pub(crate) fn redirect_target<'u>(view: &View, uri: &'u Uri) -> Option<Cow<'u, str>> {
    let escape = |text| Cow::from(utf8_percent_encode(text, CONTROLS));
    let target = uri.path_and_query().map_or("/", |target| target.as_str());
    let sent = uri.path();
    let escaped = escape(uri.path());
    // Deleting an ambiguous stream depends on the exact spelling.
    let is_ambiguous = || view.stream_by_name(sent).is_some_and(|stream| view.is_ambiguous(stream.id));
    (escaped == sent || (view.is_same_name(sent, &escaped) && !is_ambiguous())).then(|| escape(target))
}
