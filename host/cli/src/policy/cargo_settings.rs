//! Reads `[package.metadata.headwater]` from the `Cargo.toml` of a policy.

use super::files::read_text;
use anyhow::{Context, Result, anyhow};
use headwater_node_env::Env;
use headwater_node_policy::FuelBudget;
use serde::Deserialize;
use serde_json::Value;
use std::path::Path;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table")]
struct Settings {
    fuel: Option<Value>,
}

/// The fuel budget that the crate in `directory` declares.
pub(crate) fn fuel(env: &Env, directory: &Path) -> Result<Option<FuelBudget>> {
    let file = directory.join("Cargo.toml");
    let text = read_text(env, &file)?;
    let manifest: Value = toml::from_str(&text).with_context(|| format!("invalid {}", file.display()))?;
    parse_fuel(&manifest)
        .with_context(|| format!("invalid [package.metadata.headwater] in {}", file.display()))
}

fn parse_fuel(manifest: &Value) -> Result<Option<FuelBudget>> {
    let Some(table) = manifest.pointer("/package/metadata/headwater") else { return Ok(None) };
    let Some(fuel) = Settings::deserialize(table)?.fuel else { return Ok(None) };
    let budget = fuel.to_string().parse().map_err(|error| anyhow!("fuel = {fuel}: {error}"))?;
    Ok(Some(budget))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(metadata: &str) -> Result<Option<FuelBudget>> {
        parse_fuel(&toml::from_str(&format!("[package.metadata]\n{metadata}")).unwrap())
    }

    #[test]
    fn the_budget_is_optional() {
        assert_eq!(parse("headwater.fuel = 16").unwrap(), Some(FuelBudget::JAVASCRIPT));
        for metadata in ["", "headwater = {}", "other.fuel = 'diesel'"] {
            assert_eq!(parse(metadata).unwrap(), None, "{metadata}");
        }
    }

    #[test]
    fn a_mistake_is_an_error() {
        for fuel in ["0", "65", "-1", "2.5", "'8'", "true"] {
            let error = parse(&format!("headwater.fuel = {fuel}")).unwrap_err().to_string();
            assert!(error.contains("from 1 to 64"), "{error}");
        }
        let error = parse("headwater.feul = 8").unwrap_err().to_string();
        assert!(error.contains("unknown field `feul`"), "{error}");
    }
}
