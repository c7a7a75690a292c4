//! How much of a stream is kept: its limits, and trims that an operator asks for.

use super::change::{fresh, propose};
use super::{Body, Call, Problem, api, json_answer, stream_name};
use crate::AdminState;
use headwater_metadata::{Command, Position, Retention, Stream, StreamId, View};
use headwater_node_api::values::duration;
use headwater_node_protocol::offset::{self, Family, Offset};
use http::Response;
use serde::Deserialize;
use serde_json::Value;
use std::time::Duration;

/// How long a trim waits until what it drops is committed: an owner commits more often.
const COMMITTED: Duration = Duration::from_secs(20);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RetentionRequest {
    age: Option<String>,
    bytes: Option<u64>,
}

/// `POST /admin/streams/{name}/retention` `{"age"?,"bytes"?}`: what is not given is not limited.
pub async fn set(call: Call<'_>, path: &str) -> Result<Response<Body>, Problem> {
    let (parts, name) = (call.parts, of(path, "/retention"));
    let RetentionRequest { age, bytes } = call.json().await?;
    let age = age.as_deref().map(seconds).transpose()?;
    if age == Some(0) {
        return Err(Problem::bad("with an age of less than a second nothing would be kept"));
    }
    let view = fresh(parts).await;
    let stream = api::find(&view, name)?.id;
    propose(parts, Command::SetRetention { stream, retention: Retention { age, bytes } }).await?;
    shown(parts, name)
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Trim {
    /// Everything before this offset goes.
    before: Option<String>,
    /// What is older than this.
    older_than: Option<String>,
    /// What is further than so many bytes from the end.
    keep: Option<u64>,
}

/// `POST /admin/streams/{name}/trim` `{"before": OFFSET}`, `{"older_than": "7d"}` or `{"keep": BYTES}`.
pub async fn trim(call: Call<'_>, path: &str) -> Result<Response<Body>, Problem> {
    let (parts, name) = (call.parts, of(path, "/trim"));
    let Trim { before, older_than, keep } = call.json().await?;
    let view = fresh(parts).await;
    let found = api::find(&view, name)?;
    let now = parts.metadata.lease().earliest_ms();
    let limits = |age, bytes, now| view.first_kept(found, Retention { age, bytes }, now);
    let start = match (before, older_than, keep) {
        (Some(offset), None, None) => Some(position(&view, found, &offset)?),
        (None, Some(age), None) => {
            let unknown = || Problem::unavailable("the nodes have not compared their clocks yet: try again");
            limits(Some(seconds(&age)?), None, now.ok_or_else(unknown)?)
        }
        (None, None, Some(bytes)) => limits(None, Some(bytes), 0),
        _ => return Err(Problem::bad("say what goes by one of `before`, `older_than` and `keep`")),
    };
    if let Some(start) = start {
        committed(parts, found.id, start).await?;
        propose(parts, Command::Trim { stream: found.id, start }).await?;
    }
    shown(parts, name)
}

fn of<'a>(path: &'a str, verb: &str) -> &'a str {
    let name = stream_name(path);
    name.strip_suffix(verb).unwrap_or(name)
}

fn seconds(age: &str) -> Result<u64, Problem> {
    duration(age).map(|age| age.as_secs()).map_err(Problem::bad)
}

fn position(view: &View, stream: &Stream, text: &str) -> Result<Position, Problem> {
    let family = Family::of(view, stream);
    let parsed = offset::parse(text).and_then(|offset| match offset {
        Offset::Start => Ok(Position(0)),
        Offset::Now => Ok(stream.end),
        Offset::Token(token) => token.position(&family),
    });
    parsed.map_err(|why| Problem::bad(why.to_string()))
}

/// Waits until the own view has everything before this position committed.
async fn committed(parts: &AdminState, stream: StreamId, start: Position) -> Result<(), Problem> {
    let mut views = parts.metadata.views();
    let seen = async {
        loop {
            views.borrow_and_update();
            // One that is gone meanwhile is for the trim to tell.
            let there = parts.metadata.view().stream(stream).is_none_or(|stream| stream.end >= start);
            if there || views.changed().await.is_err() {
                return;
            }
        }
    };
    let waited = parts.env.timeout(COMMITTED, seen).await;
    waited.ok_or_else(|| Problem::unavailable("the stream's owner has not committed that much yet"))
}

fn shown(parts: &AdminState, name: &str) -> Result<Response<Body>, Problem> {
    let view = parts.metadata.view();
    Ok(json_answer(&api::one_stream(&view, api::find(&view, name)?)))
}

/// The limits of a stream as the API shows them.
pub fn limits(retention: Retention) -> Value {
    let age = retention.age.map(|age| headwater_node_api::values::show_duration(Duration::from_secs(age)));
    serde_json::json!({ "age": age, "bytes": retention.bytes })
}
