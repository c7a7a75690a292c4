//! Follows `docs/guide/jobs.md`: runs its commands, opens its page and expects the output that it shows.

use super::one_node;
use crate::program::Program;
use crate::shell::Shell;
use anyhow::{Context, bail, ensure};
use headwater_harness::run;

const PAGE: &str = include_str!("../../../docs/guide/jobs.md");

#[test]
fn the_commands_and_the_web_page_work() {
    run(async {
        let cluster = one_node().await?;
        let node = cluster.node(1);
        let variables =
            [("HEADWATER_URL", node.base()), ("HEADWATER_ADMIN_URL", node.admin().base().to_owned())];
        let mut running: Vec<Shell> = Vec::new();
        let mut finished: Vec<Shell> = Vec::new();
        let mut browser = None;
        for block in PAGE.split("```").skip(1).step_by(2) {
            match block.split_once('\n').context("an empty block")? {
                ("sh", script) => {
                    let mut shell = Shell::start(script, cluster.dir(), &variables)?;
                    if script.contains("# keeps running") {
                        running.push(shell);
                    } else {
                        ensure!(shell.exit().await?.success(), "{script}{}", shell.output());
                        finished.push(shell);
                    }
                }
                // Once `tail` runs, the guide shows its output.
                ("text", text) => {
                    running.first().or(finished.last()).context("no command")?.prints(text).await?
                }
                ("html", html) => {
                    let html = html.replace("http://127.0.0.1:4437", &node.base());
                    let page = browser.insert(Program::node("jobs/guide.js", &[&html])?);
                    page.wait_for("the first line", |lines| lines.first().cloned()).await?;
                }
                (language, _) => bail!("unknown language {language:?}"),
            }
        }
        assert_eq!(running[1].exit().await?.code(), Some(143));
        let log = cluster.client().read_all(&node.url("/jobs/2")).await?;
        let shown = browser.context("no web page")?.result().await?;
        assert_eq!(shown, format!("{}[stopped]", str::from_utf8(&log)?));
        let expiring = cluster.client().head(node.url("/jobs/3")).send().await?;
        assert_eq!(expiring.header("stream-ttl"), Some("604800"));
        Ok(())
    });
}
