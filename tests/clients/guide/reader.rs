//! Follows pages as their reader would: saves their files, enters their commands in one shell, and expects the
//! output that they show.

use crate::shell::Shell;
use anyhow::{Context, Result, bail, ensure};
use headwater_harness::{eventually, ports};
use std::fs;
use tempfile::TempDir;

const DEFAULT_PORT: u16 = 4437;
/// The client, admin and peer ports of four nodes, relative to the first.
const PORT_OFFSETS: [u16; 12] = [0, 1, 2, 3, 100, 101, 102, 103, 200, 201, 202, 203];
/// These report what a node has noticed so far, so they are repeated until they match the page.
const STATUS_COMMANDS: [&str; 3] = ["headwater doctor", "headwater nodes", "headwater cluster"];

pub struct Reader {
    /// The commands that keep running, each in its own terminal.
    pub running: Vec<Shell>,
    shell: Shell,
    directory: TempDir,
    port: u16,
}

impl Reader {
    /// Opens a new shell in an empty directory.
    pub async fn new() -> Result<Reader> {
        let directory = tempfile::tempdir()?;
        let port = ports::reserve_with_offsets(&PORT_OFFSETS[1..]);
        let shell = Shell::open(directory.path(), &variables(port)).await?;
        // Without a terminal, curl mixes a progress meter into its output.
        shell.enter(r#"curl() { command curl --no-progress-meter "$@"; }"#).await?;
        Ok(Reader { running: Vec::new(), shell, directory, port })
    }

    pub async fn follow(&mut self, page: &str) -> Result<()> {
        let page = self.replace_ports(page);
        let parts: Vec<_> = page.split("```").collect();
        for pair in parts.as_chunks::<2>().0 {
            let (language, block) = pair[1].split_once('\n').context("an empty block")?;
            match language {
                "js" | "toml" => self.save(pair[0], block)?,
                "sh" if block.contains("# keeps running") => self.keep_running(block).await?,
                "sh" => self.enter(block.trim(), "").await?,
                "console" => {
                    for (command, shown) in parse_console(block)? {
                        self.enter(&command, &shown).await?;
                    }
                }
                "text" => self.expect_in_any_terminal(block).await?,
                _ => bail!("unknown language {language:?}"),
            }
        }
        Ok(())
    }

    /// Starts a command in another terminal. The first must be `headwater dev`.
    pub async fn keep_running(&mut self, command: &str) -> Result<()> {
        self.running.push(Shell::start(command, self.directory.path(), &variables(self.port))?);
        self.running[0].prints("Ctrl-C").await
    }

    /// Runs a command, which must print `shown`, and must succeed unless that is an error.
    pub async fn enter(&self, command: &str, shown: &str) -> Result<()> {
        let shows_error = shown.contains("\nerror ")
            || shown.starts_with("rehearsal failed")
            || shown.starts_with("headwater: ");
        let attempt = || async {
            let has_failed = !self.shell.enter(command).await?;
            let output = self.shell.output();
            ensure!(
                has_failed == shows_error && matches(&output, shown),
                "$ {command}\n{output}\nexpected:\n{shown}"
            );
            Ok(())
        };
        if STATUS_COMMANDS.contains(&command) { eventually(command, attempt).await } else { attempt().await }
    }

    async fn expect_in_any_terminal(&self, shown: &str) -> Result<()> {
        eventually(shown, || async {
            let outputs: Vec<_> = self.running.iter().chain([&self.shell]).map(Shell::output).collect();
            ensure!(outputs.iter().any(|output| matches(output, shown)), "{}", outputs.concat());
            Ok(())
        })
        .await
    }

    /// Saves a block under the name that the text before it gives.
    fn save(&self, prose: &str, block: &str) -> Result<()> {
        let (_, instruction) = prose.rsplit_once("Save ").with_context(|| format!("no file for {block}"))?;
        let path = self.directory.path().join(instruction.split('`').nth(1).context("no file name")?);
        fs::create_dir_all(path.parent().context("no directory")?)?;
        Ok(fs::write(path, block)?)
    }

    /// Moves the default ports to the reserved ones, also in sums such as `4436 + $1`.
    fn replace_ports(&self, page: &str) -> String {
        let is_separator = |character: char| !character.is_ascii_digit();
        let mut replaced = String::new();
        for piece in page.split_inclusive(is_separator) {
            let digits = piece.trim_end_matches(is_separator);
            match digits.parse::<u16>() {
                Ok(port @ 4436..=4640) => {
                    replaced += &(self.port - DEFAULT_PORT + port).to_string();
                    replaced += &piece[digits.len()..];
                }
                _ => replaced += piece,
            }
        }
        replaced
    }
}

fn variables(port: u16) -> [(&'static str, String); 3] {
    [
        ("HEADWATER_PORT", port.to_string()),
        ("HEADWATER_URL", format!("http://127.0.0.1:{port}")),
        ("HEADWATER_ADMIN_URL", format!("http://127.0.0.1:{}", port + 100)),
    ]
}

/// Splits a `console` block into its commands, each with the output that follows it.
fn parse_console(block: &str) -> Result<Vec<(String, String)>> {
    let mut steps = Vec::new();
    for line in block.lines().map(str::trim) {
        if let Some(command) = line.strip_prefix("$ ") {
            steps.push((command.to_owned(), String::new()));
            continue;
        }
        let (command, shown) = steps.last_mut().context("output without a command")?;
        let is_in_function = command.contains("() {") && !command.ends_with("\n}");
        if is_in_function {
            *command += &format!("\n{line}");
        } else {
            *shown += &format!("{line}\n");
        }
    }
    Ok(steps)
}

/// Whether `output` has the lines of `shown` in their order, with any spacing. `...` stands for any text.
fn matches(output: &str, shown: &str) -> bool {
    // The spaces around a line keep it from matching a part of a word.
    let normalize = |text: &str| format!(" {} ", Vec::from_iter(text.split_whitespace()).join(" "));
    let output = normalize(output);
    let mut rest = output.as_str();
    for line in shown.lines().map(normalize) {
        for piece in line.split("...").filter(|piece| !piece.trim().is_empty()) {
            let Some(start) = rest.find(piece) else { return false };
            rest = &rest[start + piece.trim_end().len()..];
        }
    }
    true
}
