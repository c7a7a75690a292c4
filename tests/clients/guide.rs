//! Runs the commands of `docs/guide` in their order. Pages that share a shell share a test.
//!
//! The pages that need a browser, a bucket or a compiler are in `replies/guide.js`, `jobs/guide.rs`, and the process
//! tests `single_manual` and `newcomer`.

mod reader;

use anyhow::{Context, Result, bail, ensure};
use headwater_harness::postgres::{self, Postgres};
use headwater_harness::run;
use reader::Reader;

const TUTORIAL: &str = include_str!("../../docs/guide/tutorial.md");
const HTTP: &str = include_str!("../../docs/guide/http.md");
const FIRST_POLICY: &str = include_str!("../../docs/guide/first-policy.md");
const THREE_NODES: &str = include_str!("../../docs/guide/three-nodes.md");
const CHOOSING_A_STORE: &str = include_str!("../../docs/guide/choosing-a-store.md");
const FAILURES: &str = include_str!("../../docs/guide/failures.md");
const BACKUP: &str = include_str!("../../docs/guide/backup.md");
const TENANTS: &str = include_str!("../../docs/tenants.md");
const RECOVERY: &str = include_str!("../../docs/recovery.md");

fn replace(page: &str, text: &str, replacement: &str) -> Result<String> {
    ensure!(page.contains(text), "the page lacks {text:?}");
    Ok(page.replace(text, replacement))
}

/// Accepts any output in place of these samples, which differ from run to run.
fn mask(page: &str, samples: &[&str]) -> Result<String> {
    samples.iter().try_fold(page.to_owned(), |page, sample| replace(&page, sample, "..."))
}

/// The pages tell the reader to go on if `transfer` finds the stream on its target.
fn allow_needless_transfers(page: &str) -> Result<String> {
    replace(page, " --wait", " --wait 2>transfer.log || grep 'is already on node' transfer.log")
}

fn split<'a>(page: &'a str, text: &str) -> Result<(&'a str, &'a str)> {
    page.split_once(text).with_context(|| format!("the page lacks {text:?}"))
}

fn without_block(page: &str, language: &str) -> Result<String> {
    let (before, rest) = split(page, &format!("```{language}\n"))?;
    let (_, after) = split(rest, "```")?;
    Ok([before, after].concat())
}

#[test]
fn the_tutorial_works() {
    run(async {
        // The tests do not use the registry. `replies/guide.js` checks the packed client.
        let install = "npm init -y\nnpm install \"./$(npm pack --silent CHECKOUT/host/client/typescript)\"";
        let client = concat!(env!("CARGO_MANIFEST_DIR"), "/host/client/typescript");
        let link = format!("mkdir node_modules; ln -s '{client}' node_modules/headwater-client");
        let mut reader = Reader::new().await?;
        let page = replace(TUTORIAL, install, &link)?;
        reader.follow(&allow_needless_transfers(&page)?).await?;

        let [dev, watcher] = &mut reader.running[..] else { bail!("expected a cluster and a watcher") };
        dev.prints("node 1 was killed").await?;
        dev.prints("node 1 is ready").await?;
        ensure!(watcher.exit().await?.success(), "{}", watcher.output());
        assert_eq!(watcher.output(), "To do: milk\nTo do: milk, tea\nTo do: tea\nTo do: tea, bread\n");
        Ok(())
    });
}

#[test]
fn a_tenant_is_led_from_signup_to_erasure() {
    run(async {
        let mut reader = Reader::new().await?;
        reader.keep_running("headwater dev --nodes 1 -- --auth required").await?;
        let (signup, rest) = split(TENANTS, "## Bill a tenant")?;
        reader.follow(signup).await?;
        reader.enter("headwater label /tenants/acme/", "...plan...pro...").await?;
        reader.enter("! headwater nodes", "...needs the `admin` permission...").await?;

        let (life, removal) = split(rest, "## Remove a tenant")?;
        reader.follow(life).await?;
        reader.enter("headwater append /tenants/acme/chat again", "").await?;

        reader.follow(removal).await?;
        reader.enter("! headwater append /tenants/acme/chat late", "...revoked...").await?;
        reader.enter("headwater quota list | grep -c acme || true", "0").await?;
        reader.enter("grep -rl hello headwater-dev/store || echo erased", "erased").await?;

        // The records name the token, and `admin` does what the admin token does.
        let create = "headwater token create --name 'our ci' --prefix / --allow admin";
        reader.enter(&format!("export HEADWATER_ADMIN_TOKEN=$({create})"), "").await?;
        reader.enter("headwater policy rollback", "").await?;
        reader.enter("headwater policy log", r#"...rolled back (by token ... "our ci")"#).await
    });
}

#[test]
#[ignore = "long"]
fn the_http_requests_work() {
    run(async {
        let page = mask(HTTP, &["733bbf23", "a6ddf8fa", "a8029a49", "3517774"])?;
        let page = replace(&page, "# stop it with Ctrl-C", "&")?;
        let mut reader = Reader::new().await?;
        reader.keep_running("headwater dev").await?;
        reader.follow(&without_block(&page, "js")?).await
    });
}

#[test]
#[ignore = "long"]
fn the_first_rules_are_deployed() {
    run(async {
        let (rules, rest) = split(FIRST_POLICY, "## Write your own")?;
        let (_, labels) = split(rest, "## Decide by tenant")?;
        let page = &[rules, labels].concat();
        let mut reader = Reader::new().await?;
        reader.keep_running("headwater dev").await?;
        reader.follow(&mask(page, &["4ff9f359b491", "3 requests", "3 unchanged", "index 29"])?).await
    });
}

#[test]
#[ignore = "long"]
fn the_cluster_pages_work_with_postgresql() {
    run(async {
        // This server already has the user and the database.
        let database = Postgres::start().await?;
        let page = without_block(CHOOSING_A_STORE, "sql")?;
        let page = without_block(&page, "promql")?;
        let page = replace(&page, "change me", postgres::PASSWORD)?;
        let page = replace(&page, ":5432/", &format!(":{}/", database.port()))?;

        let mut reader = follow_three_nodes().await?;
        reader.follow(&page).await?;
        reader.enter("headwater cluster", "...postgres://...").await?;
        follow_failures_and_backup(&mut reader).await
    });
}

#[test]
#[ignore = "long"]
fn the_cluster_pages_work_without_postgresql() {
    run(async { follow_failures_and_backup(&mut follow_three_nodes().await?).await });
}

async fn follow_three_nodes() -> Result<Reader> {
    let (page, _) = split(THREE_NODES, "## Move to real machines")?;
    let mut reader = Reader::new().await?;
    reader.follow(&mask(page, &["/a      1"])?).await?;
    // The next pages kill this node by its pid file.
    reader.enter("start 2", "node 2 is already running").await?;
    reader.follow(split(THREE_NODES, "## Keep the settings in git")?.1).await?;
    reader.enter("headwater quota list", ".../tenants/...").await?;
    Ok(reader)
}

async fn follow_failures_and_backup(reader: &mut Reader) -> Result<()> {
    let page = mask(FAILURES, &["0.597977", "0.001245"])?;
    reader.follow(&allow_needless_transfers(&page)?).await?;

    let page = mask(BACKUP, &["4 streams: copied 4 objects (850 B)", "7c269e88"])?;
    let (back_up, restore) = split(&page, "## Restore from the store")?;
    reader.follow(back_up).await?;

    // This section of the reference continues from the guide's backup.
    let (_, rest) = split(RECOVERY, "## Get a deleted stream back")?;
    let (get_back, _) = split(rest, "\n## ")?;

    let (mistake, get_back) = split(get_back, "1. Put a time")?;
    reader.follow(mistake).await?;

    // The temporary node must change neither the backup nor a WAL store that an operator's shell names.
    reader.enter("cp -R backup before; export HEADWATER_WAL_STORE=$PWD/live-wal", "").await?;
    reader.follow(get_back).await?;
    reader.enter("diff -r before backup; test ! -e live-wal; unset HEADWATER_WAL_STORE", "").await?;
    reader.enter("headwater doctor", "").await?;

    reader.follow(restore).await
}
