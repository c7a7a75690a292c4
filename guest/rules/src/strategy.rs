//! The last step of a `[[place]]` rule: the choice among the nodes that remain.

use crate::document::{Result, Value};
use crate::list::{self, List, encode_number, number};
use headwater_policy_sdk::v3::{Candidate, Context, NodeId, Subject, pack, spread, writers};

/// The values of `choose`. A compiled strategy starts with its position here.
const NAMES: [&str; 3] = ["spread", "pack", "writers"];
const SPREAD: usize = 0;
const PACK: usize = 1;
const WRITERS: usize = 2;

/// The keys of a rule that select its strategy.
pub struct Keys<'a> {
    pub choose: Option<Value<'a>>,
    pub follow_writers: Option<Value<'a>>,
    pub max_appends: Option<Value<'a>>,
    pub max_streams: Option<Value<'a>>,
}

/// Returns nothing for the default, which keeps a long file of rules small.
pub fn compile(keys: Keys) -> Result<Vec<u8>> {
    let kind = kind(keys.choose, keys.follow_writers)?;
    if let Some(limit) = keys.max_appends.or(keys.max_streams).filter(|_| kind != PACK) {
        return Err(limit.must("be used with `choose = \"pack\"`"));
    }
    if kind == SPREAD {
        return Ok(Vec::new());
    }

    let defaults = pack::Limits::default();
    let appends = limit(keys.max_appends, defaults.appends)?;
    let streams = limit(keys.max_streams, defaults.streams)?;
    Ok(list::encode(&[kind, appends, streams].map(encode_number)))
}

fn kind(choose: Option<Value>, follow_writers: Option<Value>) -> Result<usize> {
    let follows = follow_writers.map(Value::boolean).transpose()?;
    let Some(choose) = choose else {
        return Ok(if follows == Some(true) { WRITERS } else { SPREAD });
    };

    let name = choose.string()?;
    let kind = NAMES.iter().position(|known| *known == name);
    let kind = kind.ok_or_else(|| choose.must("be \"spread\", \"pack\" or \"writers\""))?;
    if follows.is_some_and(|follows| follows != (kind == WRITERS)) {
        return Err(choose.error("`choose` contradicts `follow-writers`: remove one of them"));
    }
    Ok(kind)
}

fn limit(value: Option<Value>, default: u32) -> Result<usize> {
    let Some(value) = value else { return Ok(default as usize) };
    let limit = value.large_number().filter(|limit| pack::Limits::RANGE.contains(limit));
    let limit = limit.ok_or_else(|| value.must("be a whole number from 1 to 1000000000, such as 5000"))?;
    Ok(limit as usize)
}

/// A compiled strategy. The default spreads.
#[derive(Clone, Copy, Default)]
pub struct Strategy<'a>(pub &'a [u8]);

impl Strategy<'_> {
    fn field(self, index: usize) -> usize {
        number(List(self.0).get(index))
    }

    fn kind(self) -> usize {
        if self.0.is_empty() { SPREAD } else { self.field(0) }
    }

    pub fn uses_traffic(self) -> bool {
        self.kind() == WRITERS
    }

    /// Returns a node and the reason, unless none of `nodes` has slots.
    pub fn choose(
        self,
        subject: &Subject,
        nodes: &[&Candidate],
        context: &Context,
    ) -> Option<(NodeId, String)> {
        match self.kind() {
            PACK => {
                let mut limits = pack::Limits::default();
                limits.appends = self.field(1) as u32;
                limits.streams = self.field(2) as u32;
                pack::choose(subject, nodes, &limits)
            }
            WRITERS => writers::follow(subject, nodes, context, &writers::Limits::default()),
            _ => spread::choose(subject, nodes, context),
        }
    }
}
