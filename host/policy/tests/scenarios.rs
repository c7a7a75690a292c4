//! Checks that every policy in the workspace has scenarios and passes them.

// Reads files from the repository, so the ban on direct I/O does not apply.
#![allow(clippy::disallowed_methods)]

use headwater_guest_build::Workspace;
use headwater_node_metadata::decision::Config;
use headwater_node_policy::Trial;
use headwater_node_policy::scenario::Suite;

fn policy(name: &str) -> Trial {
    let component = std::fs::read(Workspace::default().component(name)).expect("prebuilt");
    Trial::load(&component, &Config::default()).expect("loads")
}

#[test]
fn shipped_policies_pass_their_scenarios() {
    let workspace = Workspace::default();
    for name in workspace.policies().expect("policies") {
        let folder = workspace.root().join("guest").join(&name).join("scenarios");
        let files = std::fs::read_dir(&folder).unwrap_or_else(|_| panic!("{name} has no scenarios"));
        let policy = policy(&name);
        let mut cases = 0;
        for file in files {
            let path = file.expect("an entry").path();
            let text = std::fs::read_to_string(&path).expect("readable");
            let scenario = Suite::parse(&text).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
            let policy = policy.configured(&scenario.config()).expect("a valid configuration");
            for outcome in scenario.run(&policy).expect("runs") {
                assert!(outcome.passed(), "{}: {outcome:#?}", path.display());
                cases += 1;
            }
        }
        assert!(cases > 0, "{name} has no scenarios");
    }
}

#[test]
fn largest_rules_fit_the_fuel_limit() {
    let rules = policy("rules");
    let long = "a".repeat(123);
    let repeat = |count: usize, item: &dyn Fn(usize) -> String| (0..count).map(item).collect::<String>();
    let networks = |rule| repeat(4, &|n| format!("'fd00::{rule:x}:{n}',"));
    let selector = repeat(8, &|n| format!("label-{n} = ['a', 'b', 'c', 'd'],"));
    let labels = repeat(16, &|n| format!("label-{n} = 'd',"));
    let nodes = repeat(100, &|n| format!("{{ id = {}, labels = {{ {labels} }} }},", n + 1));
    let path = format!("/{}255/{}", "%61".repeat(123), "%62".repeat(1200));

    for (config, reason, route) in [
        (
            repeat(1024, &|n| format!("[[place]]\nprefix = '/{n}/'\nrequire = {{ kind = 'gpu-{n}' }}\n")),
            "no rule",
            "redirect",
        ),
        (repeat(400, &|n| format!("[[place]]\nprefix = '/{long}{n}/'\n")), "a255/", "redirect"),
        (
            format!(
                "[[place]]\nprefix='/'\nrequire={{{selector}}}\nprefer={{{selector}}}\nnodes-per-tenant=50"
            ),
            "requires",
            "redirect",
        ),
        (
            repeat(256, &|n| {
                format!("[[route]]\nprefix='/{long}{n}/'\nclients=[{}]\naction='forward'\n", networks(n))
            }),
            "no rule",
            "forward",
        ),
    ] {
        let text = format!(
            r#"
            config = {config:?}
            nodes = [{nodes}]
            [[place]]
            name = "many nodes"
            stream = "{path}"
            expect = "any"
            reason = "{reason}"
            [[place]]
            name = "one node"
            stream = "{path}"
            nodes = [{{ id = 1, labels = {{ {labels} }} }}]
            expect = 1
            [[route]]
            name = "the last rule"
            here = 1
            operation = "read"
            ownership = {{ opened = 2 }}
            request = {{ path = "{path}", client = "fd00::ff:3" }}
            expect = {{ {route} = 2 }}
            "#
        );

        let suite = Suite::parse(&text).unwrap();
        let configured = rules.configured(&suite.config()).unwrap();
        for outcome in suite.run(&configured).unwrap() {
            assert!(outcome.passed(), "{}: {:?}", outcome.name, outcome.lines);
        }
        assert_eq!(configured.report(&suite.config()).warnings, [""; 0]);
    }
}

#[test]
fn largest_patterns_fit_the_fuel_limit() {
    let rules = policy("rules");
    let rule = |key: &str, path: String, more: &str| format!("[[place]]\n{key}='{path}'\n{more}\n");
    let long = &"a".repeat(55);
    let wide = format!("/{}", "%C3%BC".repeat(180));
    // Only the last pattern matches, and the others differ from it in their last bytes.
    let patterns =
        |keys| (10..42).map(move |n| rule("pattern", format!("/*/*/*/*/*/*/{long}/{long}{n}/"), keys));
    let config = String::from_iter(patterns("together=true\nnodes-per-tenant=1"));
    let room = format!("{0}/{1}/{1}41{wide}", wide.repeat(6), "%61".repeat(55));
    let grouped = rules.configured(&Config::new(config.as_str())).unwrap();
    assert_eq!(grouped.group(&format!("{room}/chat")), Ok(Some(room.as_str().into())));
    let case = format!("nodes=[{{id=1}}]\n[[place]]\nname='a'\nstream='{room}'\nexpect=1\nreason='a41/'");
    let outcome = Suite::parse(&case).unwrap().run(&grouped).unwrap().remove(0);
    assert!(outcome.passed(), "{:?}", outcome.lines);

    // Every pattern overlaps every prefix.
    let prefixes = (0..992).map(|n| rule("prefix", format!("/tenants/{n}/a/b/c/d/"), "require.a='b'"));
    let config = String::from_iter(patterns("require.a='b'").chain(prefixes));
    let config = Config::new(config.as_str());
    let overlapping = rules.configured(&config).unwrap();
    assert_eq!(overlapping.warnings(&[]), [""; 0]);
    assert_eq!(overlapping.report(&config).placements.len(), 1024);
}

/// Otherwise a client could evade a rejection with a path that makes the policy fail.
#[test]
fn the_costliest_route_fits_the_fuel_limit() {
    let long = "a".repeat(54);
    let wide = "a".repeat(122);
    let networks = |rule| String::from_iter((0..4).map(|n| format!("'fd00::{rule:x}:{n}',")));
    let prefixes =
        (12..256).map(|n| format!("[[route]]\nprefix='/{wide}{n}x/'\nclients=[{}]\n", networks(n)));
    // Only the last pattern matches, and the others differ from it in their last bytes.
    let patterns =
        (10..22).map(|n| format!("[[route]]\npattern='/*/*/*/*/*/*/{long}/{long}{n}/'\naction='forward'\n"));
    let config = Config::new(String::from_iter(prefixes.chain(patterns)).as_str());
    // One escape makes the policy decode a segment, and adds little to the fuel that long requests get.
    let any = format!("%61{}/", "a".repeat(63));
    let literal = format!("%61{}", &long[1..]);
    let path = format!("/%61{wide}aa/{}{literal}/{literal}21/", any.repeat(5));
    let case = format!(
        "nodes=[{{id=1}},{{id=2}}]\n[[route]]\nname='a'\nhere=1\noperation='read'\nownership.opened=2\n\
         request={{path='{path}',client='fd00::ff:3'}}\nexpect.forward=2"
    );
    let outcome =
        Suite::parse(&case).unwrap().run(&policy("rules").configured(&config).unwrap()).unwrap().remove(0);
    assert!(outcome.passed(), "{:?}", outcome.lines);
}

/// Otherwise a tenant's labels could make the policy fail.
#[test]
fn the_costliest_conditions_fit_the_fuel_limit() {
    let key = |n: usize| format!("{}{n}k", "k".repeat(61));
    let value = |n: usize| format!("{}{n:03}v", "v".repeat(124));
    let table =
        |keys: usize, value: &str| String::from_iter((0..keys).map(|n| format!("{}='{value}',", key(n))));
    let same = Vec::from_iter((0..4).map(key));

    // The stream meets only the last condition of each kind.
    let mut config = String::new();
    for n in 0..127 {
        config += &format!("[[place]]\nprefix='/t/'\nwhen.{}='{}'\n", key(n % 8), value(n));
        config += &format!("[[route]]\nwhen.{}='{}'\n", key(n % 8), value(n));
    }
    let labels = table(8, &value(999));
    config += &format!("[[place]]\nprefix='/t/'\nwhen={{{labels}}}\nsame={same:?}\n");
    // The costliest patterns come on top.
    let long = "a".repeat(54);
    for n in 10..21 {
        config += &format!("[[route]]\npattern='/*/*/*/*/*/*/{long}/{long}{n}/'\n");
    }
    config += &format!("[[route]]\nwhen={{{labels}}}\naction='forward'\n");
    let segments = format!("%61{}/", "a".repeat(63)).repeat(6);
    let path = format!("/{segments}%61{0}/%61{0}21/", &long[1..]);

    let nodes = String::from_iter((1..=20).map(|id| format!("{{id={id},labels={{{labels}}}}},")));
    let cases = format!(
        "nodes=[{nodes}]\n\
         [[place]]\nname='a'\nstream='/t/a'\nstream-labels={{{labels}}}\nexpect=1\n\
         [[place]]\nname='b'\nstream='/t/a'\nstream-labels={{{labels}}}\nnodes=[{{id=2,labels={{{labels}}}}}]\nexpect=2\n\
         [[route]]\nname='c'\nhere=1\noperation='read'\nownership.opened=2\nrequest.path='{path}'\n\
         stream-labels={{{labels}}}\nexpect.forward=2"
    );
    let config = Config::new(config.as_str());
    let rules = policy("rules").configured(&config).unwrap();
    for outcome in Suite::parse(&cases).unwrap().run(&rules).unwrap() {
        assert!(outcome.passed(), "{}: {:?}", outcome.name, outcome.lines);
    }
    assert_eq!(rules.report(&config).routes.len(), 139);
}

#[test]
fn the_examples_in_the_docs_are_valid() {
    let rules = policy("rules");
    let blocks = |page: &'static str| {
        let blocks: Vec<_> =
            page.split("```toml\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
        assert!(!blocks.is_empty());
        blocks
    };
    for config in blocks(include_str!("../../../docs/rules.md")) {
        rules.configured(&Config::new(config)).expect(config);
    }
    for text in blocks(include_str!("../../../docs/policies.md")) {
        let suite = Suite::parse(text).unwrap();
        for outcome in suite.run(&rules.configured(&suite.config()).unwrap()).unwrap() {
            assert!(outcome.passed(), "{outcome:?}");
        }
    }
}
