//! Finds the policy that a file of settings names, and takes it through the offline steps of a deployment.

use super::{Release, Report, build_and_test, find_scenarios, stored};
use crate::policy::files::{Kind, Source, read_config};
use anyhow::{Context, Result, ensure};
use headwater_node_admin_api::policies::PolicyList;
use headwater_node_env::Env;
use headwater_node_metadata::Digest;
use headwater_node_metadata::decision::Config;
use std::path::PathBuf;

/// What the file says.
pub(crate) struct Choice<'a> {
    pub name: Option<&'a str>,
    pub digest: Option<&'a str>,
    pub path: Option<PathBuf>,
    pub config: Option<&'a str>,
    pub config_file: Option<PathBuf>,
}

impl Choice<'_> {
    pub(crate) fn prepare(self, env: &Env, cluster: &PolicyList, trusted: bool) -> Result<Release> {
        ensure!(
            self.path.is_none() || self.digest.is_none(),
            "`path` and `digest` exclude each other: remove one"
        );
        ensure!(
            self.config.is_none() || self.config_file.is_none(),
            "`config` and `config-file` exclude each other: remove one"
        );

        let config = match &self.config_file {
            Some(file) => Some(with_unix_lines(&read_config(env, Some(file))?)),
            None => self.config.map(Config::new),
        };
        let Some(path) = &self.path else {
            let (name, digest) = self.find_stored(cluster)?;
            let component = Vec::new();
            return Ok(Release { name, digest, component, config, is_trusted: false, reads_labels: false });
        };

        let mut source = Source::read(env, path, None)?;
        ensure!(
            source.kind != Kind::Rules || config.is_none(),
            "{} is the configuration: remove `config` and `config-file`",
            path.display()
        );
        source.config = config.or(source.config.as_ref().map(with_unix_lines));
        source.config_file = self.config_file.or(source.config_file);

        let scenarios = find_scenarios(env, &source, &[])?;
        build_and_test(env, cluster, source, scenarios, self.name, trusted, &mut Report::default())
    }

    /// A name alone selects the active version, or else the most recent upload.
    fn find_stored(&self, cluster: &PolicyList) -> Result<(String, String)> {
        let wanted = self
            .digest
            .or(self.name)
            .context("expected a `path`, or the `name` or `digest` of a stored policy")?;
        if self.name == Some("native") && self.digest.is_none() {
            return Ok(("native".to_owned(), Digest::BUILTIN.to_string()));
        }

        let named = cluster.policies.iter().filter(|policy| Some(policy.name.as_str()) == self.name);
        let policy = match self.digest {
            Some(digest) => stored(cluster, digest),
            None => named.max_by_key(|policy| (policy.digest == cluster.active, policy.put_index)),
        };
        let policy = policy.with_context(|| {
            format!(
                "the cluster has no policy {wanted}: give its `path` instead. `headwater policy pull` saves the \
                 component of another cluster"
            )
        })?;

        ensure!(
            self.name.is_none_or(|name| name == policy.name),
            "the cluster has this component as {}: use that `name`",
            policy.name
        );
        Ok((policy.name.clone(), policy.digest.clone()))
    }
}

/// A checkout on Windows must not differ from the cluster.
fn with_unix_lines(config: &Config) -> Config {
    Config::new(&config.text().replace("\r\n", "\n"))
}
