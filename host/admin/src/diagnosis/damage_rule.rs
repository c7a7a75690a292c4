//! The finding for committed data that a node has found missing or corrupt in the store. Pure.

use super::text::{error, streams};
use headwater_node_metadata::View;
use headwater_node_peer::Finding;
use headwater_node_protocol::offset::{self, Lineage};
use headwater_node_store::layout;
use headwater_node_stream::LostData;

const MAX_LISTED_STREAMS: usize = 3;
const REMEDY: &str = "run `headwater verify` for a full list, and copy the objects back from a backup. Otherwise \
                      give the data up with `headwater trim NAME --before OFFSET` or `headwater delete NAME`";

/// `lost` must be ordered by stream and position.
pub(crate) fn finding(view: &View, lost: &[LostData]) -> Option<Finding> {
    // Trimming up to the last loss of a stream removes the earlier ones too.
    let last: Vec<_> = lost.chunk_by(|a, b| a.stream == b.stream).filter_map(<[_]>::last).collect();
    let mut listed: Vec<_> =
        last.iter().filter_map(|it| describe(view, it)).take(MAX_LISTED_STREAMS).collect();
    if listed.is_empty() {
        return None;
    }
    if last.len() > MAX_LISTED_STREAMS {
        listed.push("...".to_owned());
    }
    let message = format!("the store has lost data of {}: {}", streams(last.len() as u64), listed.join(", "));
    Some(error("objects_damaged", message, REMEDY))
}

fn describe(view: &View, lost: &LostData) -> Option<String> {
    let stream = view.stream(lost.stream)?;
    let part = match lost.end {
        Some(end) => format!("before offset {}", offset::encode(&Lineage::of(view, stream), end)),
        None => "producer state".to_owned(),
    };
    Some(format!("{} ({part}, in {})", stream.name, layout::data(lost.object)))
}
