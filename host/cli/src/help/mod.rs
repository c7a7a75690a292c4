//! What clap cannot do alone: groups of commands, the summary that `serve -h` prints, and suggestions by meaning.

pub(crate) mod completions;
#[cfg(test)]
mod reference;
pub(crate) mod version;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use std::ffi::OsString;

/// Each heading and its commands. A command that is missing here is missing from the help.
type Groups = &'static [(&'static str, &'static [&'static str])];

pub(crate) const GROUPS: Groups = &[
    ("Run a server", &["dev", "serve"]),
    (
        "Use streams",
        &["create", "append", "run", "renew", "close", "read", "tail", "head", "ls", "delete", "copy"],
    ),
    (
        "Inspect a cluster",
        &["cluster", "doctor", "probe", "nodes", "top", "stream", "explain", "subscriptions"],
    ),
    ("Manage nodes", &["slots", "label", "drain", "undrain", "evict", "remove", "readmit", "upgrade"]),
    ("Place streams on nodes", &["transfer", "rebalance", "policy"]),
    ("Retain and erase stream data", &["retain", "trim", "defaults", "hold", "purge", "erasure"]),
    ("Manage access and tenants", &["token", "usage", "quota"]),
    ("Keep settings in a file", &["export", "apply"]),
    ("Back up and recover", &["backup", "verify", "restore", "keep-state"]),
    ("Tools", &["bench", "completions", "help"]),
];

const POLICY_GROUPS: Groups = &[
    ("Deploy a policy", &["new", "deploy", "rollback"]),
    ("Inspect a cluster's policies", &["list", "config", "routes", "log", "pull"]),
    ("Single steps of deploy", &["build", "check", "test", "push", "activate"]),
    ("More tools", &["simulate", "forecast", "shadow", "history", "remove", "help"]),
];

/// The flags that `serve -h` shows, by id and in this order, each with a short description.
const COMMON_SERVE_FLAGS: &[(&str, &str)] = &[
    ("store", "Where streams are kept: a directory, or an s3://, az://, gs:// or postgres:// URL"),
    ("single", "Run as one container, which needs only --store and a token"),
    ("node_id", "Stable node ID, unique within the cluster. Optional with --single"),
    ("data", "Directory for the Raft log and all metadata. Optional with --single"),
    ("join", "Peer address of a member of the cluster to join"),
    ("listen", "Listen address for clients"),
    ("advertise", "Base URL at which clients reach this node, if not the listen address"),
    ("admin", "Listen address for the admin API"),
    ("peer", "Listen address for other nodes"),
    ("auth", "Whether clients need credentials"),
    ("config", "TOML file whose keys are flags"),
];

const SERVE_EXAMPLES: &str = concat!(
    "  # One node on this machine\n",
    "  headwater serve --node-id 1 --data ./node1 --store ./store\n\n",
    "  # A second node that joins it\n",
    "  headwater serve --node-id 2 --data ./node2 --store ./store --join 127.0.0.1:4637 \\\n",
    "    --listen 127.0.0.1:4438 --admin 127.0.0.1:4538 --peer 127.0.0.1:4638\n\n",
    "  # One container on a bucket, with a secret of 32 characters or more in HEADWATER_APP_TOKEN\n",
    "  headwater serve --single --store s3://bucket/prefix\n",
);

const SERVE_FOOTER: &str = "Flags can also be set as variables, such as HEADWATER_STORE=./store.\n\
    `headwater serve --help` lists all flags, including those for TLS, tokens, failover and limits.";

/// Commands that other programs have, and ours for the same purpose. clap compares only spellings.
const SYNONYMS: &[(&str, &str)] = &[("status", "cluster"), ("start", "serve")];

/// Reduces the help of `serve` to the common case if the command line asks for it with `-h`.
pub(crate) fn summarize_serve(cli: Command, arguments: &[OsString]) -> Command {
    let is_serve = arguments.get(1).is_some_and(|command| command == "serve");
    if is_serve && arguments.iter().any(|argument| argument == "-h") {
        return cli.mut_subcommand("serve", with_summary);
    }
    cli
}

fn with_summary(serve: Command) -> Command {
    let style = *serve.get_styles().get_header();
    serve.mut_args(summarize_flag).help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n\
         {style}Examples:{style:#}\n{SERVE_EXAMPLES}\n\
         {style}Common options:{style:#}\n{{options}}\n\n{SERVE_FOOTER}"
    ))
}

fn summarize_flag(flag: Arg) -> Arg {
    for (position, &(id, description)) in COMMON_SERVE_FLAGS.iter().enumerate() {
        if flag.get_id().as_str() == id {
            return flag.help(description).hide_env(true).display_order(position);
        }
    }
    flag.hide_short_help(true)
}

/// Replaces clap's suggestion if the unknown command or flag in `arguments` stands for one of our commands.
pub(crate) fn suggest_synonym(mut error: clap::Error, arguments: &[OsString]) -> clap::Error {
    if error.kind() == ErrorKind::UnknownArgument && is_read_with_follow(arguments) {
        let tip = "to follow a stream from its start, use 'headwater tail NAME --offset -1'";
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    if error.kind() != ErrorKind::InvalidSubcommand {
        return error;
    }
    for &(synonym, command) in SYNONYMS {
        if arguments.get(1).is_some_and(|given| given == synonym) {
            error.insert(ContextKind::SuggestedSubcommand, ContextValue::String(command.to_owned()));
        }
    }
    error
}

fn is_read_with_follow(arguments: &[OsString]) -> bool {
    arguments.get(1).is_some_and(|command| command == "read")
        && arguments.iter().any(|argument| argument == "--follow" || argument == "-f")
}

/// Replaces the lists of commands in the help of `cli`.
pub(crate) fn grouped(cli: Command) -> Command {
    with_groups(cli, GROUPS).mut_subcommand("policy", |policy| with_groups(policy, POLICY_GROUPS))
}

fn with_groups(cli: Command, groups: Groups) -> Command {
    let groups: String = groups.iter().map(|&(heading, names)| render(&cli, heading, names)).collect();
    let style = *cli.get_styles().get_header();
    cli.help_template(format!(
        "{{about-with-newline}}\n{{usage-heading}} {{usage}}\n\n{groups}{style}Options:{style:#}\n{{options}}"
    ))
}

/// Has clap lay out one group, so that it is wrapped and styled like the rest.
fn render(cli: &Command, heading: &'static str, names: &[&'static str]) -> String {
    let entry = |&name: &&'static str| match cli.find_subcommand(name).and_then(Command::get_about) {
        Some(about) => Command::new(name).about(about.clone()),
        // clap adds `help` only when it parses.
        None => Command::new(name).about("Print this message, or the help of a command"),
    };
    let mut group = Command::new("group")
        .disable_help_flag(true)
        .disable_help_subcommand(true)
        .subcommand_help_heading(heading)
        .subcommands(names.iter().map(entry))
        .help_template("{all-args}");
    format!("{}\n", group.render_help().ansi())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn every_command_is_under_one_heading() {
        let mut cli = grouped(crate::Cli::command());
        check_groups(&mut cli, GROUPS);
        check_groups(cli.find_subcommand_mut("policy").unwrap(), POLICY_GROUPS);
    }

    fn check_groups(cli: &mut Command, groups: Groups) {
        let help = cli.render_help().to_string();
        let mut commands: Vec<_> =
            cli.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut listed: Vec<_> = groups.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        commands.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, commands);
        for (heading, names) in groups {
            let section =
                help.split("\n\n").find(|it| it.starts_with(&format!("{heading}:\n"))).expect(&help);
            assert!(names.iter().all(|name| section.contains(&format!("\n  {name} "))), "{section}");
        }
    }

    /// The help or the error that a command line prints.
    fn printed(line: &str) -> String {
        let arguments: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        match crate::parse(crate::Cli::command().term_width(100), arguments) {
            Ok(_) => panic!("`{line}` is a valid command"),
            Err(error) => error.render().to_string(),
        }
    }

    #[test]
    fn the_summary_of_serve_fits_a_screen() {
        let help = printed("headwater serve -h");
        assert!(help.lines().count() <= 40, "{help}");
        assert!(help.lines().all(|line| line.chars().count() <= 100), "{help}");
        let (examples, options) = help.split_once("Common options:").expect(&help);
        assert!(examples.contains("\n  headwater serve --single --store "), "{help}");
        for (id, _) in COMMON_SERVE_FLAGS {
            assert!(options.contains(&format!("\n      --{} ", id.replace('_', "-"))), "{id}: {help}");
        }
        assert!(!help.contains("--wal-interval"), "{help}");
        assert!(printed("headwater serve --help").contains("--wal-interval"));
    }

    #[test]
    fn the_examples_of_serve_parse() {
        let examples = SERVE_EXAMPLES.replace("\\\n", "");
        let mut count = 0;
        for line in examples.lines().filter(|line| line.starts_with("  headwater ")) {
            let mut arguments: Vec<OsString> = line.split_whitespace().map(OsString::from).collect();
            let env = headwater_node_env::Env::real();
            let cli = crate::serve::arguments::complete(&env, crate::Cli::command(), &mut arguments).unwrap();
            if let Err(error) = crate::parse(cli, arguments) {
                panic!("{line}: {error}");
            }
            count += 1;
        }
        assert_eq!(count, 3);
    }

    #[test]
    fn a_synonym_suggests_the_command_for_its_purpose() {
        for (line, expected) in [
            ("headwater status", "exists: 'cluster'"),
            ("headwater start", "exists: 'serve'"),
            ("headwater read /log --follow", "use 'headwater tail "),
            ("headwater read -f /log", "use 'headwater tail "),
            ("headwater rebalanse", "'rebalance'"),
        ] {
            let error = printed(line);
            assert!(error.contains(expected), "{error}");
        }
        assert!(!printed("headwater policy status").contains("'cluster'"));
    }

    #[test]
    fn every_flag_of_serve_is_under_a_heading() {
        let cli = crate::Cli::command();
        let flags: Vec<_> = cli.find_subcommand("serve").unwrap().get_arguments().collect();
        assert!(flags.len() > 50);
        for flag in flags {
            assert!(flag.get_help_heading().is_some(), "{} has no heading", flag.get_id());
        }
    }
}
