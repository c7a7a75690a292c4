//! `[[route]]` rules. Four indexes give the rules that match a client, a path, an operation and a stream's labels,
//! as bit sets. The first rule in all of them applies, unless it has a pattern that the path does not match.

use crate::document::{self, Result, Value};
use crate::list::{self, List, encode_number, number};
use crate::warnings::Placeholders;
use crate::when::{self, Unmet};
use crate::{bits, network, operations, pattern, prefix, ranges};
use headwater_policy_sdk::v3::{
    Decision, NodeId, Operation, Ownership, Request, RequestFields, Status, StreamLabels,
};

const KEYS: [&str; 9] =
    ["clients", "prefix", "pattern", "operations", "when", "action", "address", "status", "reason"];

// These bound the size of the table.
const MAX_RULES: usize = 256;
const MAX_NETWORKS: usize = 1024;
/// Fewer than for placement, because a route has less fuel.
const MAX_PATTERNS: usize = 12;
// The host's limits.
const MAX_ADDRESS_NAME: usize = 32;
const MAX_REASON: usize = 200;

// The fields of the table.
const CLIENTS: usize = 0;
const PATHS: usize = 1;
const ACTIONS: usize = 2;
const LONGEST_PREFIX: usize = 3;
/// The encoded pattern of each rule. Empty for a rule without one.
const PATTERNS: usize = 4;
const OPERATIONS: usize = 5;
const CONDITIONS: usize = 6;
const NETWORK_COUNT: usize = 7;

// An action is one of these bytes, followed by an address name or a reason.
const REDIRECT: u8 = 0;
const FORWARD: u8 = 1;
const FORBIDDEN: u8 = 2;
const TOO_MANY_REQUESTS: u8 = 3;
const UNAVAILABLE: u8 = 4;

pub fn compile(section: Option<Value>, placeholders: &mut Placeholders) -> Result<Vec<u8>> {
    let (mut networks, mut prefixes, mut actions) = (Vec::new(), Vec::new(), Vec::new());
    let (mut network_count, mut longest) = (0, 0);
    let mut by_operation = operations::NAMES.map(|_| vec![0; MAX_RULES / 8]);
    // Whether an earlier rule matches every request with this operation.
    let mut exhausted = operations::NAMES.map(|_| false);
    let mut exhaustive = false;
    let mut patterns: Vec<Vec<u8>> = Vec::new();
    let mut conditions = when::Index::default();
    for (index, rule) in document::rules(section, MAX_RULES)?.into_iter().enumerate() {
        let [clients, prefix, pattern, operations, when, action @ ..] = rule.fields(KEYS)?;
        if exhaustive {
            return Err(
                rule.error("unreachable rule: the previous one matches every request, so put that last")
            );
        }
        let selected = operations::parse(operations)?;
        if selected.iter().all(|operation| exhausted[*operation]) {
            return Err(rule.error("unreachable rule: earlier ones match every request with its operations"));
        }
        match clients {
            None => networks.push((ranges::all(), index)),
            Some(clients) => {
                for client in clients.one_or_more()? {
                    network_count += 1;
                    if network_count > MAX_NETWORKS {
                        return Err(client.error(&format!("more than {MAX_NETWORKS} client networks")));
                    }
                    networks.push((network::parse(client)?, index));
                }
            }
        }
        let (paths, segments) = match (prefix, pattern) {
            (None, None) => (ranges::all(), Vec::new()),
            (Some(prefix), None) => {
                placeholders.check(prefix, "use `pattern` with * to match any segment");
                (prefix::parse(prefix)?, Vec::new())
            }
            (None, Some(pattern)) => {
                placeholders.check(pattern, "use * to match any segment");
                let earlier = patterns.iter().filter(|it| !it.is_empty()).count();
                pattern::check_count(pattern, earlier, MAX_PATTERNS)?;
                let path = pattern::parse(pattern)?;
                let before_star = path.split(|byte| *byte == b'*').next().unwrap_or_default();
                (prefix::range(before_star.to_vec()), pattern::encode(&path))
            }
            (Some(_), Some(pattern)) => return Err(pattern.must("not be used with `prefix`")),
        };
        conditions.add(when, index)?;
        let is_global = clients.is_none() && when.is_none() && pattern.is_none() && paths.start.len() <= 1;
        exhaustive = is_global && operations.is_none();
        for operation in selected {
            bits::add(&mut by_operation[operation], index);
            exhausted[operation] |= is_global;
        }
        patterns.push(segments);
        longest = longest.max(paths.start.len());
        prefixes.push((paths, index));
        actions.push(compile_action(action)?);
    }
    Ok(list::encode(&[
        ranges::encode(&networks, &bits::add),
        ranges::encode(&prefixes, &bits::add),
        list::encode(&actions),
        encode_number(longest),
        list::encode(&patterns),
        list::encode(&by_operation),
        conditions.encode(),
        encode_number(network_count),
    ]))
}

fn compile_action([action, address, status, reason]: [Option<Value>; 4]) -> Result<Vec<u8>> {
    let name = action.map_or(Ok("redirect"), Value::string)?;
    let (tag, text) = match (name, action) {
        ("redirect", _) | (_, None) => (REDIRECT, address.map_or(Ok(""), parse_address)?),
        ("forward", _) => (FORWARD, ""),
        ("reject", _) => (
            status.map_or(Ok(FORBIDDEN), parse_status)?,
            reason.map_or(Ok("rejected by a routing rule"), parse_reason)?,
        ),
        (_, Some(action)) => return Err(action.must("be \"redirect\", \"forward\" or \"reject\"")),
    };
    for (field, required) in [(address, "redirect"), (status, "reject"), (reason, "reject")] {
        if let Some(field) = field.filter(|_| name != required) {
            return Err(field.must(&format!("be used with action = \"{required}\"")));
        }
    }
    let mut bytes = vec![tag];
    bytes.extend_from_slice(text.as_bytes());
    Ok(bytes)
}

fn parse_address(value: Value<'_>) -> Result<&str> {
    let name = value.string()?;
    let valid = name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !valid || name.is_empty() || name.len() > MAX_ADDRESS_NAME {
        return Err(
            value.must(&format!("be a name of 1 to {MAX_ADDRESS_NAME} characters from a-z, 0-9 and -"))
        );
    }
    Ok(name)
}

fn parse_status(value: Value) -> Result<u8> {
    match value.number() {
        Some(403) => Ok(FORBIDDEN),
        Some(429) => Ok(TOO_MANY_REQUESTS),
        Some(503) => Ok(UNAVAILABLE),
        _ => Err(value.must("be the number 403, 429 or 503")),
    }
}

fn parse_reason(value: Value<'_>) -> Result<&str> {
    let reason = value.string()?;
    if reason.len() > MAX_REASON {
        return Err(value.must(&format!("be at most {MAX_REASON} bytes")));
    }
    Ok(reason)
}

pub fn request_fields(table: &[u8]) -> RequestFields {
    let table = List(table);
    let has_routes = List(table.get(ACTIONS)).len() > 0;
    let has_conditions = List(table.get(CONDITIONS)).len() > 0;
    RequestFields {
        path: number(table.get(LONGEST_PREFIX)) > 0,
        // Routes ask for some part of the request, because only then does a failure refuse it.
        client: number(table.get(NETWORK_COUNT)) > 0 || (has_routes && !has_conditions),
        ..RequestFields::default()
    }
}

pub fn label_keys(table: &[u8]) -> Vec<String> {
    when::keys(List(table).get(CONDITIONS))
}

pub fn decide(
    table: &[u8],
    here: NodeId,
    operation: Operation,
    ownership: Ownership,
    request: &Request,
    labels: &StreamLabels,
) -> Decision {
    let path = &request.path;
    let rule =
        network::with_key(request.client, |client| find(table, &Query { operation, client, path, labels }));
    let action = match rule {
        Some(rule) => List(List(table).get(ACTIONS)).get(rule),
        None => &[REDIRECT],
    };
    let text = || str::from_utf8(&action[1..]).unwrap_or_default().to_owned();
    match action {
        [REDIRECT] => Decision::to_owner(here, ownership, Decision::Redirect),
        [REDIRECT, ..] => Decision::to_owner(here, ownership, |owner| Decision::RedirectTo(owner, text())),
        [FORWARD] => Decision::to_owner(here, ownership, Decision::Forward),
        [FORBIDDEN, ..] => Decision::Reject(Status::Forbidden, text()),
        [TOO_MANY_REQUESTS, ..] => Decision::Reject(Status::TooManyRequests, text()),
        _ => Decision::Reject(Status::Unavailable, text()),
    }
}

/// What selects a route.
pub struct Query<'a> {
    pub operation: Operation,
    /// See [`network::with_key`].
    pub client: &'a [u8],
    pub path: &'a str,
    pub labels: &'a StreamLabels,
}

/// The number of the rule that applies.
pub fn find(table: &[u8], query: &Query) -> Option<usize> {
    let table = List(table);
    let by_client = ranges::get(table.get(CLIENTS), query.client);
    let path = prefix::normalize(query.path, number(table.get(LONGEST_PREFIX)));
    let by_path = ranges::get(table.get(PATHS), &path);
    let by_operation = List(table.get(OPERATIONS)).get(operations::index(query.operation));
    let unmet = Unmet::by(query.labels, table.get(CONDITIONS));

    let mut name = None;
    for (index, (clients, paths)) in by_client.iter().zip(by_path).enumerate() {
        let mut matching = clients & paths & by_operation[index] & !unmet.byte(index);
        while matching != 0 {
            let rule = index * 8 + matching.trailing_zeros() as usize;
            let segments = List(table.get(PATTERNS)).get(rule);
            let split = || pattern::split_name(query.path);
            if segments.is_empty() || pattern::matches_name(List(segments), name.get_or_insert_with(split)) {
                return Some(rule);
            }
            // Clears the lowest bit.
            matching &= matching - 1;
        }
    }
    None
}
