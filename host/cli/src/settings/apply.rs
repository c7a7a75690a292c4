//! `headwater apply`.

use super::cluster::Cluster;
use super::file::File;
use super::model::{Item, Policy};
use super::plan::{Change, Fields, Plan, name_some};
use super::{nodes, placement, requests};
use crate::client::{AdminClient, AdminFlags};
use crate::output::format::plural;
use crate::output::{out, print_json};
use crate::policy::{Choice, ROLLOUT_TIMEOUT, Release};
use crate::rehearsal::{render, run_activation};
use anyhow::{Context, Result, ensure};
use clap::Args;
use headwater_node_admin_api::Exit;
use headwater_node_admin_api::policies::ActivateRequest;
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
    /// In the file's sections, also reset what it does not list. Quotas and defaults are removed, nodes get the slots
    /// and labels of their own flags, and other settings get their defaults.
    #[arg(long)]
    prune: bool,
    /// Accept that the file admits requests or permits nodes that are forbidden now. A label that a node lacks is
    /// added without it.
    #[arg(long)]
    allow_looser: bool,
    /// Change the nodes and the policy even if the rehearsal fails.
    #[arg(long)]
    force: bool,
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
            "left_alone": plan.left_alone,
            "rehearsal": rehearsal,
            "error": result.as_ref().err().map(|error| crate::secrets::hide(&format!("{error:#}"))),
        }));
    }
    result.map(|()| exit)
}

impl Application<'_> {
    async fn run(&mut self) -> Result<()> {
        let ApplyArgs { file: path, dry_run, admin, .. } = self.args;
        let mut file = File::parse(&path.display().to_string(), &read_text(self.env, path)?)?;
        let client = admin.client(self.env.clone())?.timeout(ROLLOUT_TIMEOUT).with_minimal_responses();
        let cluster = Cluster::read(&client).await?;
        nodes::check_known(&cluster, &file)?;

        let line = file.line_of(&Item::Policy);
        let Some(policy) = &mut file.policy else { return self.execute(&client, &cluster, file).await };
        let release =
            self.prepare(policy, &cluster).with_context(|| format!("{line}: cannot use the policy"))?;
        release.stage(&client, &cluster.policies, *dry_run).await.context(line)?;

        let result = self.execute(&client, &cluster, file).await;
        if self.has_activated {
            release.claim_name(&client, &cluster.policies).await;
        } else {
            release.withdraw(&client, &cluster.policies).await;
        }
        result
    }

    /// Builds and tests the policy, and describes it as a cluster would.
    fn prepare(&self, policy: &mut Policy, cluster: &Cluster) -> Result<Release> {
        let resolve = |path: String| match self.args.file.parent() {
            Some(directory) if path != "builtin" && !path.starts_with("builtin:") => directory.join(path),
            _ => PathBuf::from(path),
        };
        let choice = Choice {
            name: policy.name.as_deref(),
            digest: policy.digest.as_deref(),
            path: policy.path.take().map(resolve),
            config: policy.config.as_deref(),
            config_file: policy.config_file.take().map(resolve),
        };
        let release = choice.prepare(self.env, &cluster.policies, self.args.trusted)?;

        policy.name = Some(release.name.clone());
        policy.digest = Some(release.digest.clone());
        policy.config = release.config.as_ref().map(|config| config.text().to_owned());
        Ok(release)
    }

    async fn execute(&mut self, client: &AdminClient, cluster: &Cluster, mut file: File) -> Result<()> {
        let request = self.review(client, cluster, &mut file).await;
        self.print(&self.plan.text());
        let request = request.context("no setting was changed")?;

        // Nodes that are gone can only be judged under the labels and the policy that the cluster has.
        if self.args.dry_run && request.is_some() {
            return Ok(());
        }
        if self.args.dry_run || self.plan.changes.is_empty() {
            return nodes::check_served(client, self.env, cluster, &file).await;
        }

        self.change(client, request).await?;
        note!("applied {}", plural(self.plan.changes.len() as u64, "change"));

        let after =
            Cluster::read(client).await.context("cannot confirm that the cluster matches the file")?;
        let differences = Plan::new(&after, &file, self.args.prune).changes;
        let names = Vec::from_iter(differences.iter().map(|change| change.item.to_string()));
        ensure!(
            names.is_empty(),
            "the cluster has changed meanwhile, and differs from the file in {}: review that with --dry-run",
            name_some(&names)
        );
        nodes::check_served(client, self.env, &after, &file).await
    }

    /// Makes the plan, and fails unless it can be carried out. Returns its request for the nodes and the policy.
    async fn review(
        &mut self,
        client: &AdminClient,
        cluster: &Cluster,
        file: &mut File,
    ) -> Result<Option<ActivateRequest>> {
        let ApplyArgs { prune, allow_looser, force, .. } = *self.args;
        self.plan = Plan::new(cluster, file, prune);
        requests::check_room(&cluster.settings, &self.plan.changes)?;
        let Some(request) = placement::request(&self.plan, cluster, file, prune) else { return Ok(None) };

        let trial = ActivateRequest { allow_looser, ..request.clone() };
        let verdict = run_activation(client, self.env, trial, force, !force).await;
        let Some((body, rehearsal)) = verdict.with_context(|| file.line_of(&Item::Policy))? else {
            return Ok(Some(request));
        };
        self.rehearsal = Some(body);
        self.print(&render(&rehearsal));

        placement::check_mode(&request, &rehearsal)?;
        if self.plan.changes_policy()
            && let Some(policy) = &mut file.policy
        {
            placement::complete(policy, &rehearsal);
            self.plan = Plan::new(cluster, file, prune);
        }
        placement::check(&rehearsal, force)?;
        Ok(Some(request))
    }

    async fn change(&mut self, client: &AdminClient, request: Option<ActivateRequest>) -> Result<()> {
        const IN_PART: &str = "the file may be applied in part, so repeat the command";

        // A rebalancer that is turned off must not act on the new policy first.
        let is_on = |fields: &Option<Fields>| {
            fields.as_ref().is_some_and(|fields| fields["auto"].as_text() == Some("on"))
        };
        let stops_rebalancing =
            |change: &&Change| change.item == Item::Rebalance && is_on(&change.from) && !is_on(&change.to);
        let others =
            self.plan.changes.iter().filter(|change| !matches!(change.item, Item::Node(_) | Item::Policy));
        let (first, last) = others.partition(stops_rebalancing);

        requests::run(client, self.env, first).await.context(IN_PART)?;
        if let Some(request) = request {
            placement::run(client, self.env, &request)
                .await
                .context("cannot change the nodes and the policy")?;
            self.has_activated = true;
        }
        requests::run(client, self.env, last).await.context(IN_PART)
    }

    fn print(&self, text: &str) {
        if !self.args.admin.json {
            out!("{text}");
        }
    }
}
