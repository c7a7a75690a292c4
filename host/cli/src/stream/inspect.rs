//! `headwater head` and `headwater ls`.

use super::client::StreamClient;
use crate::client::{AdminClient, decode};
use crate::output::out;
use crate::paths;
use anyhow::bail;
use headwater_node_api::streams::{ListStreamsQuery, StreamPage};
use headwater_node_protocol::headers::names;
use http::{StatusCode, header};
use serde_json::{Value, json};

pub async fn head(client: &StreamClient, name: &str, as_json: bool) -> anyhow::Result<()> {
    let response = client.head(&paths::stream(name)).await?;
    if response.status == StatusCode::NOT_FOUND {
        bail!("the stream does not exist ({})", response.url);
    }
    let response = response.error_for_status().await?;
    let mut fields = serde_json::Map::new();
    for (name, header) in [
        ("content_type", header::CONTENT_TYPE),
        ("next_offset", names::NEXT_OFFSET),
        ("closed", names::CLOSED),
        ("ttl", names::TTL),
        ("expires_at", names::EXPIRES_AT),
    ] {
        if let Some(value) = response.header(&header) {
            let value = if name == "closed" { Value::Bool(true) } else { json!(value) };
            fields.insert(name.to_owned(), value);
        }
    }
    fields.insert("url".to_owned(), json!(response.url));
    if as_json {
        out!("{}", Value::Object(fields));
        return Ok(());
    }
    for (name, value) in fields {
        out!("{:<14}{}", name.replace('_', " "), value.as_str().unwrap_or("yes"));
    }
    Ok(())
}

/// Prints one line per stream: its name, or its JSON object.
pub async fn list(client: &AdminClient, prefix: &str, as_json: bool) -> anyhow::Result<()> {
    let mut query = ListStreamsQuery { prefix: Some(paths::stream(prefix)), after: None, limit: Some(1000) };
    loop {
        let body = client.get(&format!("/admin/streams?{query}")).await?;
        let page: StreamPage = decode(&body)?;
        if as_json {
            body["streams"].as_array().into_iter().flatten().for_each(|stream| out!("{stream}"));
        } else {
            page.streams.iter().for_each(|stream| out!("{}", paths::display(&stream.name)));
        }
        if page.next.is_none() {
            return Ok(());
        }
        query.after = page.next;
    }
}
