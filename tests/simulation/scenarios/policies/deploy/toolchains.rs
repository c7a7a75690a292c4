//! Components from toolchains that do not work get a remedy, wherever they enter.

use crate::harness::operator::{expect_on, start};
use crate::scenarios::scenario;
use anyhow::ensure;
use headwater_node_policy::MAX_COMPONENT_BYTES;

const HEADER: &[u8] = b"\0asm\x0d\0\x01\0";
const SCENARIO: &str = "nodes = [{ id = 1 }]\nplace = [{ name = 'a', stream = '/a', expect = 1 }]";

fn component_of_size(size: usize) -> Vec<u8> {
    let mut component = vec![0; size];
    component[..HEADER.len()].copy_from_slice(HEADER);
    component
}

/// A list of all its imports would leave no room for the remedy.
fn component_with_imports() -> Vec<u8> {
    let mut component = HEADER.to_vec();
    for number in 0..100 {
        let name = format!("wasi:cli/interface{number}@0.2.6");
        let length = name.len() as u8;
        // A section with one import of a function.
        component.extend([10, length + 5, 1, 0, length]);
        component.extend(name.bytes().chain([1, 0]));
    }
    component
}

#[test]
fn a_large_component_or_one_with_imports_gets_a_remedy() {
    scenario(async |cluster| {
        start(cluster, 1).await?;
        cluster.write_operator_file("case.toml", SCENARIO)?;

        for (component, status, remedy) in [
            (component_of_size(MAX_COMPONENT_BYTES + 1), 422, "port Python"),
            (component_of_size(MAX_COMPONENT_BYTES + (1 << 20)), 413, "port Python"),
            (component_with_imports(), 422, "port Go"),
        ] {
            cluster.write_operator_file("other.wasm", &component)?;
            for command in ["check other.wasm", "deploy other.wasm", "push other.wasm --name other"] {
                expect_on(cluster, 1, &format!("policy {command}"), 1, &[remedy]).await?;
            }

            let response = cluster.api(1).put_policy("other", component.into()).await?;
            let problem = response.expect(status)?.json()?;
            ensure!(problem["detail"].as_str().is_some_and(|it| it.contains(remedy)), "{problem}");
        }

        cluster.write_operator_file("large.wasm", component_of_size(MAX_COMPONENT_BYTES + 1))?;
        expect_on(cluster, 1, "policy test large.wasm case.toml", 1, &["port Python"]).await?;
        Ok(())
    });
}
