//! Generates `docs/cli.md` from the help texts, and checks that it is current.

use clap::{Arg, Command, CommandFactory};
use std::collections::BTreeMap;
use std::fmt::Write;

const INTRODUCTION: &str = "# Command reference

This page is generated from `headwater --help`. To update it, run `HEADWATER_UPDATE_DOCS=1 tests/run --lib reference`.

Durations need a unit: `500ms`, `1.5s`, `1h30m`, `7d`. Sizes are bytes, decimal (`10GB`) or binary (`1.5GiB`). Commands
write data to stdout and diagnostics to stderr. They exit with 1 after an error and with 2 for an invalid command line.
";
/// An option of this many commands is described only once.
const COMMON_FROM: usize = 6;

/// The visible commands below `command`, each before its own subcommands.
fn descendants(command: &Command) -> Vec<&Command> {
    let visible = command.get_subcommands().filter(|it| !it.is_hide_set() && it.get_name() != "help");
    visible.flat_map(|it| std::iter::once(it).chain(descendants(it))).collect()
}

fn arguments(command: &Command) -> impl Iterator<Item = &Arg> {
    let is_built_in = |argument: &Arg| matches!(argument.get_id().as_str(), "help" | "version");
    command.get_arguments().filter(move |it| !it.is_hide_set() && !is_built_in(it))
}

/// Escapes what Markdown would take for HTML, outside code spans.
fn escape(text: &str) -> String {
    let parts = text.split('`').enumerate();
    let parts = parts.map(|(at, part)| if at % 2 == 0 { part.replace('<', "&lt;") } else { part.to_owned() });
    parts.collect::<Vec<_>>().join("`")
}

/// Keeps the layout of paragraphs that are indented, such as examples and tables.
fn paragraphs(text: &str) -> String {
    let format = |it: &str| match it.lines().any(|line| line.starts_with("  ")) {
        true => format!("\n```text\n{}\n```\n", it.trim_end()),
        false => format!("\n{}\n", escape(it.trim())),
    };
    text.split("\n\n").filter(|it| !it.trim().is_empty()).map(format).collect()
}

fn row(argument: &Arg) -> String {
    let help = argument.get_long_help().or(argument.get_help()).map(ToString::to_string).unwrap_or_default();
    let mut text = escape(&help.split_whitespace().collect::<Vec<_>>().join(" "));
    if !text.is_empty() && !text.ends_with('.') {
        text.push('.');
    }
    let mut list = |label: &str, values: Vec<String>| {
        if !values.is_empty() {
            write!(text, " {label}: `{}`.", values.join("`, `")).unwrap();
        }
    };
    if argument.get_action().takes_values() {
        let choices = argument.get_possible_values().into_iter().filter(|it| !it.is_hide_set());
        list("Values", choices.map(|it| it.get_name().to_owned()).collect());
        let defaults = argument.get_default_values().iter().filter(|_| !argument.is_hide_default_value_set());
        list("Default", defaults.map(|it| it.to_string_lossy().into_owned()).collect());
    }
    list("Variable", argument.get_env().iter().map(|it| it.to_string_lossy().into_owned()).collect());
    let short = argument.get_short().filter(|_| argument.get_long().is_some());
    let name = format!("{}`{argument}`", short.map(|it| format!("`-{it}`, ")).unwrap_or_default());
    format!("| {} | {} |\n", name.replace('|', "\\|"), text.trim().replace('|', "\\|"))
}

fn table(rows: impl Iterator<Item = String>) -> String {
    let rows: String = rows.collect();
    if rows.is_empty() { rows } else { format!("\n| Argument | Meaning |\n| --- | --- |\n{rows}") }
}

/// The rows of the common options. Commands refer to them by name, so only a name's most frequent meaning is one.
fn common_rows(commands: &[&Command]) -> Vec<String> {
    let mut uses: BTreeMap<&str, BTreeMap<String, usize>> = BTreeMap::new();
    for option in commands.iter().flat_map(|it| arguments(it)) {
        if let Some(name) = option.get_long() {
            *uses.entry(name).or_default().entry(row(option)).or_default() += 1;
        }
    }
    let most_frequent =
        uses.into_values().filter_map(|rows| rows.into_iter().max_by_key(|(_, count)| *count));
    most_frequent.filter(|(_, count)| *count >= COMMON_FROM).map(|(row, _)| row).collect()
}

fn render() -> String {
    let mut root = crate::Cli::command();
    root.build();
    let commands = descendants(&root);
    let common_rows = common_rows(&commands);

    let mut page = INTRODUCTION.to_owned();
    for (heading, names) in crate::help::GROUPS {
        writeln!(page, "\n| {heading} | Purpose |\n| --- | --- |").unwrap();
        for name in names.iter().filter(|name| **name != "help") {
            let about = root.find_subcommand(name).and_then(Command::get_about).unwrap().to_string();
            writeln!(page, "| [`{name}`](#headwater-{name}) | {} |", escape(&about)).unwrap();
        }
    }
    write!(page, "\n## Common options\n{}", table(common_rows.iter().cloned())).unwrap();
    for command in commands {
        let text = |text: Option<&clap::builder::StyledStr>| {
            paragraphs(&text.cloned().unwrap_or_default().to_string())
        };
        let (common, own): (Vec<_>, Vec<_>) =
            arguments(command).partition(|it| common_rows.contains(&row(it)));
        writeln!(page, "\n## {}", command.get_bin_name().unwrap()).unwrap();
        page += &text(command.get_long_about().or(command.get_about()));
        writeln!(page, "\n```text\n{}\n```", command.clone().render_usage()).unwrap();
        page += &table(own.into_iter().map(row));
        if !common.is_empty() {
            let names: Vec<_> = common.iter().filter_map(|it| it.get_long()).collect();
            writeln!(page, "\n[Common options](#common-options): `--{}`.", names.join("`, `--")).unwrap();
        }
        page += &text(command.get_after_long_help().or(command.get_after_help()));
    }
    page
}

#[test]
#[allow(clippy::disallowed_methods, reason = "reads and writes a file of the repository")]
fn cli_reference_is_current() {
    let path = std::env::var("CARGO_MANIFEST_DIR").unwrap() + "/../../docs/cli.md";
    let page = render();
    if std::env::var_os("HEADWATER_UPDATE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let stored = std::fs::read_to_string(path).unwrap_or_default();
    assert!(stored == page, "docs/cli.md is outdated: run HEADWATER_UPDATE_DOCS=1 tests/run --lib reference");
}
