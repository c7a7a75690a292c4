//! `headwater apply`.

use super::cluster::Cluster;
use super::file::File;
use super::model::{Fields, Item, text_of};
use super::placement::Rollout;
use super::plan::{Change, Plan};
use super::requests;
use crate::client::{AdminClient, AdminFlags};
use crate::output::format::plural;
use crate::output::{out, print_json};
use crate::policy::{Choice, ROLLOUT_TIMEOUT, Release};
use crate::rehearsal::render;
use anyhow::{Context, Result, bail};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_env::Env;
use headwater_node_server::input::read_text;
use serde_json::{Value, json};
use std::path::PathBuf;

#[derive(Args)]
pub(crate) struct ApplyArgs {
    /// A TOML file of settings. The paths in it are relative to it.
    file: PathBuf,
    /// Change no setting. Exits with 0 if the cluster matches the file, 5 if it differs, and 1 if applying would fail.
    /// The read-only token is enough, unless the cluster does not have the policy's component yet.
    #[arg(long)]
    dry_run: bool,
    /// In the file's sections, also remove what it does not list: quotas, defaults, their limits, the labels of
    /// listed nodes, and the policy's configuration and fault limit.
    #[arg(long)]
    prune: bool,
    /// Accept that the new policy admits requests or permits nodes that the active one does not.
    #[arg(long)]
    allow_looser: bool,
    /// Allow a component file whose running time a node cannot limit, as in `policy deploy`.
    #[arg(long)]
    trusted: bool,
    #[command(flatten)]
    admin: AdminFlags,
}

/// One run of the command, as far as it has got.
struct Application<'a> {
    args: &'a ApplyArgs,
    env: &'a Env,
    plan: Plan,
    rehearsal: Option<Value>,
    has_activated: bool,
}

pub(crate) async fn run(args: ApplyArgs, env: Env) -> Result<Exit> {
    let mut application =
        Application { args: &args, env: &env, plan: Plan::default(), rehearsal: None, has_activated: false };
    let result = application.run().await;

    let Application { plan, rehearsal, .. } = application;
    let (outcome, exit) = match result {
        Err(_) => ("failed", Exit::Error),
        Ok(()) if plan.changes.is_empty() => ("matches", Exit::Done),
        Ok(()) if args.dry_run => ("differs", Exit::Differs),
        Ok(()) => ("applied", Exit::Done),
    };
    if args.admin.json {
        print_json(&json!({
            "result": outcome,
            "changes": Vec::from_iter(plan.changes.iter().map(Change::to_json)),
            "kept": plan.kept,
            "rehearsal": rehearsal,
            "error": result.as_ref().err().map(|error| crate::secrets::hide(&format!("{error:#}"))),
        }));
    }
    result.map(|()| exit)
}

impl Application<'_> {
    async fn run(&mut self) -> Result<()> {
        let ApplyArgs { file: path, dry_run, prune, admin, .. } = self.args;
        let mut file = File::parse(&path.display().to_string(), &read_text(self.env, path)?)?;
        let client = admin.client(self.env.clone())?.timeout(ROLLOUT_TIMEOUT).with_minimal_responses();
        let cluster = Cluster::read(&client).await?;
        check_nodes(&file, &cluster)?;

        let policy_line = file.line_of(&Item::Policy);
        let policy = file.settings.get_mut(&Item::Policy).map(|fields| self.prepare_policy(fields, &cluster));
        let release = policy.transpose().with_context(|| format!("{policy_line}: cannot use the policy"))?;
        self.plan = Plan::new(&cluster.settings, &file, *prune);

        let Some(release) = release else { return self.execute(&client, &cluster, &file).await };
        release.stage(&client, &cluster.policies, *dry_run).await.context(policy_line)?;
        let result = self.execute(&client, &cluster, &file).await;
        if self.has_activated {
            release.claim_name(&client, &cluster.policies).await;
        } else {
            release.withdraw(&client, &cluster.policies).await;
        }
        result
    }

    /// Builds and tests the policy, and describes it in `fields` as a cluster would.
    fn prepare_policy(&self, fields: &mut Fields, cluster: &Cluster) -> Result<Release> {
        let resolve = |path: &str| match self.args.file.parent() {
            Some(directory) if path != "builtin" && !path.starts_with("builtin:") => directory.join(path),
            _ => PathBuf::from(path),
        };
        let choice = Choice {
            name: text_of(fields, "name"),
            digest: text_of(fields, "digest"),
            path: text_of(fields, "path").map(resolve),
            config: text_of(fields, "config"),
            config_file: text_of(fields, "config-file").map(resolve),
        };
        let release = choice.prepare(self.env, &cluster.policies, self.args.trusted)?;

        fields.retain(|key, _| key != "path" && key != "config-file");
        fields.insert("name".to_owned(), json!(release.name));
        fields.insert("digest".to_owned(), json!(release.digest));
        if let Some(config) = &release.config {
            fields.insert("config".to_owned(), json!((!config.is_empty()).then(|| config.text())));
        }
        if fields.get("rollback-after").is_some_and(Value::is_number) {
            fields.insert("on-failure".to_owned(), json!("fallback"));
        }
        Ok(release)
    }

    async fn execute(&mut self, client: &AdminClient, cluster: &Cluster, file: &File) -> Result<()> {
        let mut rollout =
            Rollout::new(&self.plan.changes, &cluster.settings[&Item::Policy], &cluster.policies);
        match &mut rollout {
            Some(rollout) => self.rehearse(client, rollout, file).await.context("no setting was changed")?,
            None => self.print(&self.plan.text()),
        }
        if self.args.dry_run || self.plan.changes.is_empty() {
            return Ok(());
        }

        let changed = self.change(client, rollout).await;
        changed.context("the file may be applied in part, so repeat the command")?;
        note!("applied {}", plural(self.plan.changes.len() as u64, "change"));
        Ok(())
    }

    /// Prints the verdict and the plan, and fails unless the rollout is safe.
    async fn rehearse(&mut self, client: &AdminClient, rollout: &mut Rollout, file: &File) -> Result<()> {
        let rehearsed = rollout.rehearse(client, self.env, self.args.allow_looser).await;
        let (body, rehearsal) = rehearsed.with_context(|| file.line_of(&Item::Policy))?;
        self.rehearsal = Some(body);

        // Only the cluster knows the default mode of a policy.
        let policy = self.plan.changes.iter_mut().find(|change| change.item == Item::Policy);
        if let Some(fields) = policy.and_then(|change| change.to.as_mut()) {
            fields.entry("on-failure".to_owned()).or_insert(json!(rehearsal.on_failure));
        }

        self.print(&render(&rehearsal));
        self.print(&self.plan.text());
        rollout.check(&rehearsal)
    }

    async fn change(&mut self, client: &AdminClient, rollout: Option<Rollout>) -> Result<()> {
        // A rebalancer that is turned off must not act on the new policy first.
        let stops_rebalancing = |change: &&Change| {
            change.item == Item::Rebalance && change.to.as_ref().is_some_and(|to| to["auto"] == "off")
        };
        let others = self.plan.changes.iter().filter(|it| !matches!(it.item, Item::Node(_) | Item::Policy));
        let (first, last) = others.partition(stops_rebalancing);

        requests::run(client, self.env, first).await?;
        if let Some(rollout) = rollout {
            rollout.run(client, self.env, &mut self.has_activated).await?;
        }
        requests::run(client, self.env, last).await
    }

    fn print(&self, text: &str) {
        if !self.args.admin.json {
            out!("{text}");
        }
    }
}

fn check_nodes(file: &File, cluster: &Cluster) -> Result<()> {
    let is_missing = |item: &&Item| matches!(item, Item::Node(_)) && !cluster.settings.contains_key(item);
    if let Some(node) = file.settings.keys().find(is_missing) {
        bail!(
            "{}: the cluster has no {node}: start it first, or remove it from the file",
            file.line_of(node)
        );
    }
    Ok(())
}
