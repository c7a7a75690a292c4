//! `serve --config`: turns a TOML file into flags.
//!
//! The keys and types come from clap's definition of `serve`, so a new flag needs no change here.

use crate::secrets;
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::error::ContextKind;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command, Id};
use headwater_node_env::Env;
use headwater_node_server::input::read_text;
use std::any::TypeId;
use std::collections::BTreeSet;
use std::error::Error;
use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use toml::de::{DeTable, DeValue};

/// Flags that control the invocation and are not settings.
const COMMAND_LINE_ONLY: [&str; 4] = ["config", "dump-config", "exit-with-stdin", "no-admin-token"];
/// The keys of `--dump-config` that differ from their flags.
const ALIASES: [(&str, &str); 2] = [("node", "node-id"), ("labels", "label")];

/// What a file adds to a command line.
#[derive(Default)]
pub(crate) struct FileSettings {
    pub flags: Vec<OsString>,
    /// The switches that it sets to `false`, for which there is no flag.
    pub turned_off: Vec<Id>,
}

/// The context of an error in a file's contents.
#[derive(Debug)]
pub(crate) struct InvalidFile {
    path: PathBuf,
    /// The format in which the file asks to have errors.
    pub log_format: Option<String>,
}

impl fmt::Display for InvalidFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid {}", self.path.display())
    }
}

/// Reads the settings of the file that `given` names, except those that a flag or variable overrides.
pub(crate) fn read(env: &Env, serve: &Command, given: &ArgMatches) -> Result<FileSettings> {
    let mut added = FileSettings::default();
    let Some(file) = given.get_one::<PathBuf>("config") else { return Ok(added) };
    let is_overridden = |arg: &Arg| {
        given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
            || arg.get_env().is_some_and(|name| std::env::var_os(name).is_some())
    };
    let text = read_text(env, file)?;
    let invalid = || InvalidFile { path: file.clone(), log_format: find_log_format(&text) };
    let settings = parse(serve, &text).with_context(invalid)?;
    for (arg, flags) in settings {
        if is_overridden(arg) {
            continue;
        }
        if flags.is_empty() {
            added.turned_off.push(arg.get_id().clone());
        }
        added.flags.extend(flags.into_iter().map(OsString::from));
    }
    Ok(added)
}

/// Reads each line alone, because any other may be malformed.
fn find_log_format(text: &str) -> Option<String> {
    text.lines().find_map(|line| {
        let table = DeTable::parse(line).ok()?;
        let (key, value) = table.get_ref().iter().next()?;
        let format = value.get_ref().as_str()?;
        (key.get_ref().replace('_', "-") == "log-format").then(|| format.to_owned())
    })
}

/// Validates a file, and returns the command-line arguments for each of its settings.
fn parse<'a>(serve: &'a Command, text: &str) -> Result<Vec<(&'a Arg, Vec<String>)>> {
    let line = |offset: usize| 1 + text.bytes().take(offset).filter(|byte| *byte == b'\n').count();
    let table = DeTable::parse(text).map_err(|error| {
        let line = line(error.span().map_or(0, |span| span.start));
        anyhow!("line {line}: {}; expected TOML, such as evict-after = \"5s\"", error.message())
    })?;
    let mut entries: Vec<_> = table.get_ref().iter().collect();
    entries.sort_by_key(|(key, _)| key.span().start);
    let mut settings = Vec::new();
    let mut seen = BTreeSet::new();
    for (key, value) in entries {
        let is_inline = text.as_bytes().get(value.span().start) == Some(&b'{');
        let line = line(key.span().start);
        let key = &**key.get_ref();
        let Some(arg) = find(serve, key) else {
            bail!("line {line}: {}", unknown(serve, key, value.get_ref()))
        };
        ensure!(seen.insert(arg.get_id()), "line {line}: `{key}` is already set under another spelling");
        let context = || format!("line {line}: `{key}`");
        if !is_inline {
            check_no_setting_in(serve, value.get_ref()).with_context(context)?;
        }
        let flags = to_flags(arg, value.get_ref()).with_context(context)?;
        settings.push((arg, flags));
    }
    Ok(settings)
}

fn find<'a>(serve: &'a Command, key: &str) -> Option<&'a Arg> {
    let flag =
        ALIASES.iter().find(|(alias, _)| *alias == key).map_or(key, |(_, flag)| flag).replace('_', "-");
    let arg = serve.get_arguments().find(|arg| arg.get_long() == Some(&flag))?;
    (!COMMAND_LINE_ONLY.contains(&flag.as_str())).then_some(arg)
}

fn unknown(serve: &Command, key: &str, value: &DeValue<'_>) -> String {
    let flag = key.trim_start_matches('-').to_lowercase().replace('_', "-");
    if COMMAND_LINE_ONLY.contains(&flag.as_str()) {
        return format!("`{key}` is only valid on the command line");
    }
    if value.is_table() {
        return format!(
            "unknown table `{key}`; the file has no sections, and its keys are the flags of `serve`"
        );
    }
    // The suffix keeps an exact match from parsing.
    let error = serve.clone().try_get_matches_from(["serve", &format!("--{flag}_")]).err();
    match error.as_ref().and_then(|error| error.get(ContextKind::SuggestedArg)) {
        Some(similar) => {
            format!("unknown key `{key}`; did you mean `{}`?", similar.to_string().replace("--", ""))
        }
        None => format!("unknown key `{key}`; `headwater serve --help` lists the flags, which are the keys"),
    }
}

/// In TOML, all keys below a `[label]` header belong to that table, which is easy to overlook.
fn check_no_setting_in(serve: &Command, value: &DeValue<'_>) -> Result<()> {
    let mut keys = value.as_table().into_iter().flat_map(|table| table.keys()).map(|key| &**key.get_ref());
    match keys.find(|key| find(serve, key).is_some()) {
        Some(key) => bail!(
            "it contains the setting `{key}`; move that above the table, or write the table as {{ {key} = \"...\" }}"
        ),
        None => Ok(()),
    }
}

fn to_flags(arg: &Arg, value: &DeValue<'_>) -> Result<Vec<String>> {
    let flag = format!("--{}", arg.get_long().unwrap_or_default());
    let takes_pairs = arg.get_value_names().is_some_and(|names| names.iter().any(|name| name.contains('=')));
    let values = match (arg.get_action(), value) {
        (ArgAction::SetTrue, DeValue::Boolean(on)) => return Ok(Vec::from_iter(on.then_some(flag))),
        (ArgAction::SetTrue, other) => bail!("expected true or false, found {}", other.type_str()),
        (ArgAction::Append, DeValue::Array(items)) => {
            items.iter().map(|item| scalar(arg, item.get_ref())).collect::<Result<_>>()?
        }
        (ArgAction::Append, DeValue::Table(pairs)) if takes_pairs => {
            let pairs = pairs.iter().map(|(key, value)| pair(arg, key.get_ref(), value.get_ref()));
            pairs.collect::<Result<_>>()?
        }
        (_, value) => vec![scalar(arg, value)?],
    };
    values.iter().map(|value| check(arg, value).map(|()| format!("{flag}={value}"))).collect()
}

/// A value as it would be typed.
fn scalar(arg: &Arg, value: &DeValue<'_>) -> Result<String> {
    let parsed = arg.get_value_parser().type_id();
    let is_text = parsed == TypeId::of::<PathBuf>() || parsed == TypeId::of::<String>();
    match value {
        DeValue::String(text) => Ok(text.to_string()),
        DeValue::Integer(number) if !is_text => {
            Ok(i128::from_str_radix(number.as_str(), number.radix())?.to_string())
        }
        DeValue::Float(number) if !is_text => Ok(number.as_str().to_owned()),
        DeValue::Boolean(on) if parsed == TypeId::of::<bool>() => Ok(on.to_string()),
        other if is_text => bail!("expected a string, found {}", other.type_str()),
        other => bail!("expected a string or a number, found {}", other.type_str()),
    }
}

/// One entry of a table, such as a label.
fn pair(arg: &Arg, key: &str, value: &DeValue<'_>) -> Result<String> {
    let value = scalar(arg, value).with_context(|| format!("entry `{key}`"))?;
    let splits =
        key.contains([',', '=']) || value.split_once(',').is_some_and(|(_, rest)| rest.contains('='));
    ensure!(!splits, "entry `{key}` would be split at its `,` or `=`");
    Ok(format!("{key}={value}"))
}

/// Runs the flag's parser now, so that an error can name the line.
fn check(arg: &Arg, value: &str) -> Result<()> {
    let alone = Arg::new("value")
        .value_parser(arg.get_value_parser().clone())
        .value_delimiter(arg.get_value_delimiter())
        .ignore_case(arg.is_ignore_case_set());
    let Err(error) = Command::new("check").arg(alone).try_get_matches_from(["check", "--", value]) else {
        return Ok(());
    };
    if let Some(error) = secrets::store_error(&error) {
        bail!("{error}");
    }

    let cause = match (error.source(), error.get(ContextKind::ValidValue)) {
        (Some(cause), _) => format!(": {cause}"),
        (None, Some(valid)) if !valid.to_string().is_empty() => format!(": expected one of {valid}"),
        (None, _) => String::new(),
    };
    bail!(secrets::hide_value(&format!("invalid value `{value}`{cause}"), value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn flags(text: &str) -> Result<String> {
        let cli = crate::Cli::command();
        let settings = parse(cli.find_subcommand("serve").unwrap(), text)?;
        Ok(settings.into_iter().flat_map(|(_, flags)| flags).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn values_become_flags() {
        for (text, expected) in [
            ("", ""),
            ("node-id = 0x10\nmax_open = 1_000\ndata = '-d'", "--node-id=16 --max-open=1000 --data=-d"),
            ("no-rejoin = true\nallow-loopback-webhooks = false\njoin = []", "--no-rejoin"),
            ("join = ['a:1', 'b:1']\nlabel = 'zone=a'", "--join=a:1 --join=b:1 --label=zone=a"),
            ("node = '2'\n[labels]\nrack = 7", "--node-id=2 --label=rack=7"),
            ("labels = { data = 'ssd' }", "--label=data=ssd"),
        ] {
            assert_eq!(flags(text).unwrap(), expected);
        }
    }

    #[test]
    fn errors_name_the_line_and_the_key() {
        for (text, expected) in [
            ("evict-aftr = '5s'", "unknown key `evict-aftr`; did you mean `evict-after`?"),
            ("EVICT_AFTER = '5s'", "did you mean `evict-after`?"),
            ("zzz = 1", "unknown key `zzz`; `headwater serve --help`"),
            ("[server]\nvoters = 1", "unknown table `server`"),
            ("config = 'other.toml'", "only valid on the command line"),
            ("node = 2", "`node` is already set"),
            ("evict-after = 5s", "expected TOML"),
            ("evict-after = 5", "`evict-after`: invalid value `5`: "),
            ("routing = 'proxy'", "expected one of redirect, forward"),
            ("no-rejoin = 'false'", "`no-rejoin`: expected true or false, found string"),
            ("data = 1", "`data`: expected a string, found integer"),
            ("data = ''", "`data`: invalid value"),
            ("voters = [3]", "`voters`: expected a string or a number, found array"),
            ("join = { a = 'b' }", "`join`: expected a string, found table"),
            ("[label]\nzone = 'a'\nvoters = 5", "contains the setting `voters`"),
            ("label = { zone = 'a,rack=b' }", "would be split"),
        ] {
            let error = format!("{:#}", flags(&format!("node-id = 1\n{text}")).unwrap_err());
            assert!(error.starts_with("line 2: ") && error.contains(expected), "{error}");
        }
    }
}
