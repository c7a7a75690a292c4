//! A policy for tests, whose configuration selects its behaviour. It is not embedded in the binary.
//!
//! Each line is `DIRECTIVE [ARGUMENT]`. The first line that matches a stream or request applies.
//! `only TRIGGER`, such as `only Drain`, limits the placement directives to one trigger.

use headwater_policy_sdk::v3::{
    Candidate, Context, Decision, Description, Inputs, LabelKeys, NodeId, Operation, Ownership, Policy,
    Request, RequestFields, Status, StreamLabels, Subject, Verdict, export_policy, least_ratio,
    segment_after,
};

/// Placement directives. The argument is a name prefix.
const PLACE: [&str; 9] =
    ["panic", "sticky", "spin", "refuse", "abstain", "invalid", "alternate", "highest", "lowest"];
/// Directives that use optional inputs. The argument is a name prefix.
const CONTEXT: [&str; 5] = ["context", "group", "group-as", "group-panic", "group-spin"];
/// Routing directives whose argument is a path prefix.
const ROUTE: [&str; 4] = ["route-panic", "route-spin", "forward", "echo"];
/// Routing directives whose argument is a header name.
const HEADER: [&str; 3] = ["header", "require-header", "reject-header"];
/// Directives whose argument is the key of a stream label. A stream that has one is refused, or its requests rejected.
const LABEL: [&str; 2] = ["place-label", "route-label"];

/// The configured directives and their arguments.
pub struct Probe(Vec<(String, String)>);

impl Probe {
    fn directives(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(verb, argument)| (verb.as_str(), argument.as_str()))
    }
}

impl Policy for Probe {
    fn describe() -> Description {
        Description::new("probe", env!("CARGO_PKG_VERSION"), "Behaves as configured, for tests.")
            .with_request()
    }

    fn configure(text: &str) -> Result<Self, String> {
        let mut directives = Vec::new();
        for (line, number) in text.lines().zip(1..) {
            let mut words = line.split_ascii_whitespace();
            let Some(verb) = words.next().filter(|word| !word.starts_with('#')) else { continue };
            match verb {
                "prepare-panic" => panic!("cannot prepare"),
                "prepare-spin" => spin(),
                "address" | "load-panic" | "inputs-panic" | "warn" | "only" => {}
                _ if CONTEXT.contains(&verb) || LABEL.contains(&verb) => {}
                _ if PLACE.contains(&verb) || ROUTE.contains(&verb) || HEADER.contains(&verb) => {}
                _ => return Err(format!("line {number}: unknown directive \"{verb}\"")),
            }
            directives.push((verb.to_owned(), words.next().unwrap_or_default().to_owned()));
        }
        Ok(Self(directives))
    }

    fn load(data: Vec<u8>) -> Self {
        match Self::configure(&String::from_utf8_lossy(&data)) {
            Ok(probe) if probe.directives().all(|(verb, _)| verb != "load-panic") => probe,
            _ => panic!("cannot load"),
        }
    }

    fn request_fields(&self) -> RequestFields {
        let all = self.directives().any(|(verb, _)| ROUTE.contains(&verb));
        let headers = self.directives().filter(|(verb, _)| HEADER.contains(verb));
        RequestFields {
            path: all,
            host: all,
            client: all,
            headers: headers.map(|(_, name)| name.into()).collect(),
        }
    }

    fn place(&self, subject: &Subject, candidates: &[Candidate]) -> Verdict {
        let directive =
            self.directives().find(|(verb, prefix)| PLACE.contains(verb) && subject.name.starts_with(prefix));
        let only = self.directives().find(|(verb, _)| *verb == "only");
        let applies = only.is_none_or(|(_, trigger)| trigger == format!("{:?}", subject.trigger));
        let directive = directive.filter(|_| applies);
        let ids = candidates.iter().map(|candidate| candidate.id);
        let node = match directive.map(|(verb, _)| verb) {
            Some("panic") => panic!("cannot place {}", subject.name),
            Some("spin") => spin(),
            Some("refuse") => return Verdict::refuse("refused by probe"),
            Some("abstain") => None,
            Some("invalid") => Some(NodeId::MAX),
            Some("alternate") => ids.min_by_key(|id| Some(*id) == subject.previous),
            Some("sticky") => subject.previous.inspect(|previous| {
                assert!(candidates.iter().any(|it| it.id == *previous), "the owner is no candidate");
            }),
            Some("highest") => ids.max(),
            Some("lowest") => ids.min(),
            _ => least_ratio(candidates),
        };
        let reason = format!("{:?}, previous {:?}", subject.trigger, subject.previous);
        match node {
            Some(node) => Verdict::node(node, reason),
            None => Verdict::no_preference(reason),
        }
    }

    fn inputs(&self) -> Inputs {
        let has = |start| self.directives().any(|(verb, _)| verb.starts_with(start));
        assert!(!has("inputs-panic"), "cannot select inputs");
        Inputs::new(has("context"), has("group"))
    }

    fn group<'a>(&self, name: &'a str) -> Option<&'a str> {
        let mut directives = self.directives();
        match directives.find(|(verb, prefix)| verb.starts_with("group") && name.starts_with(prefix))? {
            ("group-panic", _) => panic!("cannot group {name}"),
            ("group-spin", _) => spin(),
            // The argument itself, which need not be whole segments.
            ("group-as", prefix) => name.get(..prefix.len()),
            (_, prefix) => segment_after(prefix, name),
        }
    }

    fn place_with(&self, subject: &Subject, candidates: &[Candidate], context: &Context) -> Verdict {
        let mut verdict = self.place(subject, candidates);
        if self.directives().any(|(verb, prefix)| verb == "context" && subject.name.starts_with(prefix)) {
            let writer = context.moving().and_then(|traffic| traffic.writer());
            let group = context.group.as_ref().map(|group| (&group.prefix, group.streams, group.home));
            let nodes: Vec<_> =
                context.nodes.iter().map(|it| (it.id, it.groups, it.load.is_some())).collect();
            verdict.reason =
                format!("{:?}, writer {writer:?}, group {group:?}, nodes {nodes:?}", context.cause);
        }
        verdict
    }

    fn label_keys(&self) -> LabelKeys {
        let [place, route] = LABEL.map(|wanted| {
            self.directives().filter(|(verb, _)| *verb == wanted).map(|(_, key)| key.to_owned()).collect()
        });
        LabelKeys { place, route }
    }

    fn place_by_labels(
        &self,
        subject: &Subject,
        candidates: &[Candidate],
        context: &Context,
        labels: &StreamLabels,
    ) -> Verdict {
        match echo_labels(labels) {
            Some(reason) => Verdict::refuse(reason),
            None => self.place_with(subject, candidates, context),
        }
    }

    fn route_by_labels(
        &self,
        here: NodeId,
        operation: Operation,
        ownership: Ownership,
        request: &Request,
        labels: &StreamLabels,
    ) -> Decision {
        match echo_labels(labels) {
            Some(reason) => Decision::Reject(Status::Forbidden, reason),
            None => self.route(here, operation, ownership, request),
        }
    }

    fn warnings(&self, candidates: &[Candidate]) -> Vec<String> {
        let warnings = self.directives().filter(|(verb, _)| *verb == "warn");
        warnings.map(|(_, text)| format!("{text}\non {} nodes", candidates.len())).collect()
    }

    fn route(&self, here: NodeId, _: Operation, ownership: Ownership, request: &Request) -> Decision {
        for (verb, argument) in self.directives() {
            let matches = request.path.starts_with(argument);
            match verb {
                "route-panic" if matches => panic!("cannot route {}", request.path),
                "route-spin" if matches => spin(),
                "forward" if matches => return Decision::to_owner(here, ownership, Decision::Forward),
                "echo" if matches => return Decision::Reject(Status::Forbidden, echo(request)),
                "require-header" if request.header(argument).is_none() => {
                    return Decision::Reject(Status::Forbidden, "a header is missing".into());
                }
                "reject-header" => {
                    let status = match request.header(argument) {
                        None => continue,
                        Some("429") => Status::TooManyRequests,
                        Some("503") => Status::Unavailable,
                        Some(_) => Status::Forbidden,
                    };
                    return Decision::Reject(status, "rejected by probe".into());
                }
                _ => {}
            }
        }
        Decision::to_owner(here, ownership, |owner| {
            match self.directives().find(|(verb, _)| *verb == "address") {
                Some((_, name)) => Decision::RedirectTo(owner, name.into()),
                None => Decision::Redirect(owner),
            }
        })
    }
}

fn echo(request: &Request) -> String {
    let client = request.client.map_or("unknown".into(), |client| client.to_string());
    let headers: Vec<_> = request.headers.iter().map(|(name, value)| format!("{name}:{value}")).collect();
    format!("path={} host={} client={client} headers={}", request.path, request.host, headers.join(","))
}

fn echo_labels(labels: &StreamLabels) -> Option<String> {
    let pairs: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
    if pairs.is_empty() { None } else { Some(format!("labels [{}]", pairs.join(" "))) }
}

fn spin() -> ! {
    loop {
        std::hint::spin_loop();
    }
}

export_policy!(Probe);
