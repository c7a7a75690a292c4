//! `headwater head`.

use crate::output::out;
use crate::secrets;
use headwater_client::{Expiry, Stream};
use serde_json::{Value, json};

pub(crate) async fn head(stream: &Stream, as_json: bool) -> anyhow::Result<()> {
    let metadata = stream.head().await?;
    let expiry = match metadata.expiry {
        Expiry::Ttl(seconds) => Some(("ttl", json!(seconds.to_string()))),
        Expiry::At(time) => Some(("expires_at", json!(time))),
        _ => None,
    };
    let fields =
        [("content_type", json!(metadata.content_type)), ("next_offset", json!(metadata.next_offset))]
            .into_iter()
            .chain(metadata.closed.then_some(("closed", Value::Bool(true))))
            .chain(metadata.close_reason.map(|reason| ("close_reason", json!(reason.as_str()))))
            .chain(metadata.close_after.map(|seconds| ("close_after", json!(seconds))))
            .chain(expiry)
            .chain([("url", json!(secrets::hide(&stream.url())))]);
    let fields: serde_json::Map<_, _> = fields.map(|(name, value)| (name.to_owned(), value)).collect();

    if as_json {
        out!("{}", Value::Object(fields));
        return Ok(());
    }

    for (name, value) in fields {
        let text = match value {
            Value::String(text) => text,
            Value::Number(seconds) => seconds.to_string(),
            _ => "yes".to_owned(),
        };
        out!("{:<14}{text}", name.replace('_', " "));
    }
    Ok(())
}
