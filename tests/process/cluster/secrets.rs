//! Credentials in URLs are never shown, and clients do not learn where the store is.

use anyhow::{Result, ensure};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::s3::{Effect, Rule, StoreProxy};
use headwater_harness::{cluster, placed_stream, ports, run};
use std::fs;
use std::process::Command;

const SECRET: &str = "hunter2";
/// Stands for a space within an argument.
const SPACE: &str = "␣";
const SERVE: &str = "serve --node-id 1 --data d --dump-config";

/// Runs a command beside a `node.toml`. Fails if it shows the secret, or not the `expected` text.
fn check(line: &str, variables: &[(&str, &str)], file: &str, expected: &str) -> Result<Option<i32>> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("node.toml"), file)?;
    // A command that accepts its arguments reaches nothing.
    let unused = format!("http://127.0.0.1:{}", ports::reserve());
    let mut command = Command::new(env!("CARGO_BIN_EXE_headwater"));
    command.args(line.split(' ').map(|word| word.replace(SPACE, " "))).current_dir(dir.path()).env_clear();
    command.envs(
        ["AWS_ENDPOINT", "AZURE_STORAGE_ENDPOINT", "GOOGLE_BASE_URL", "HEADWATER_ADMIN_URL", "HEADWATER_URL"]
            .map(|name| (name, &unused)),
    );
    command.envs(["AWS_ALLOW_HTTP", "AZURE_ALLOW_HTTP", "GOOGLE_ALLOW_HTTP"].map(|name| (name, "true")));
    command.envs(
        ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "GOOGLE_BEARER_TOKEN"].map(|name| (name, "dummy")),
    );
    command.envs(["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT_KEY"].map(|name| (name, "test")));
    let output = command.envs(variables.iter().copied()).output()?;
    let shown = String::from_utf8([output.stdout, output.stderr].concat())?;
    ensure!(!shown.contains(SECRET) && shown.contains(expected), "{line} with {variables:?}: {shown}");
    Ok(output.status.code())
}

#[test]
fn credentials_in_a_store_url_are_rejected_with_the_variables_to_use() -> Result<()> {
    for (url, remedy) in [
        ("s3://key:hunter2@bucket/prefix", "AWS_SECRET_ACCESS_KEY"),
        ("s3://key:hunter2/hunter2@bucket", "AWS_SECRET_ACCESS_KEY"),
        ("s3://bucket?region=a&secretKey=hunter2", "AWS_SECRET_ACCESS_KEY"),
        ("az://container?sv=1&sig=hunter2", "AZURE_STORAGE_SAS_TOKEN"),
        ("https://localhost/container?sig=hunter2", "AZURE_STORAGE_SAS_TOKEN"),
        ("AccountName=a;AccountKey=hunter2", "AZURE_STORAGE_ACCOUNT_KEY"),
        ("gs://key:hunter2@bucket", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("postgres://me:hunter2@localhost:1/db", "PGPASSWORD"),
        ("postgresql://me@localhost:1/db?table=a&password=hunter2", "PGPASSWORD"),
        ("key:hunter2@bucket", "AWS_SECRET_ACCESS_KEY"),
    ] {
        let (variable, file) = ([("HEADWATER_STORE", url)], format!("store = '{url}'"));
        for (line, variables) in [
            (format!("{SERVE} --store {url}"), &[][..]),
            (format!("{SERVE} --config node.toml"), &[]),
            (SERVE.to_owned(), &variable),
            (format!("verify --store={url}"), &[]),
            (format!("backup --to {url}"), &[]),
            (format!("backup --to ./copy --store {url}"), &[]),
            ("restore --node-id 1 --data d --dry-run".to_owned(), &variable),
        ] {
            ensure!(check(&line, variables, &file, remedy)? != Some(0), "{line} accepts {url}");
        }
        for line in ["serve --help", "serve -h", "help restore"] {
            ensure!(check(line, &variable, "", "HEADWATER_STORE")? == Some(0));
        }
    }
    Ok(())
}

#[test]
fn a_password_in_any_spelling_is_hidden_wherever_a_store_is_given() -> Result<()> {
    for value in [
        "Server=db;Password=hunter2",
        "Data Source=tcp:db,1433; User ID=me; PWD = hunter2",
        "host=db;Pwd=hunter2",
        "password=hunter2 host=db",
        "jdbc:sqlserver://db:1433;user=me;password=hunter2",
        "postgres://me@db/mine?sslmode=require;pwd=hunter2",
    ] {
        let word = value.replace(' ', SPACE);
        for line in [
            format!("{SERVE} --store {word}"),
            format!("{SERVE} --store ./s --wal-store={word}"),
            format!("{SERVE} --store ./s --config node.toml"),
            format!("backup --to ./copy --wal-store {word}"),
            format!("restore --node-id 1 --data d --store {word}"),
            format!("verify --store . --wal-store {word}"),
            format!("verify {word}"),
            word,
        ] {
            let code = check(&line, &[], &format!("wal-store = '{value}'"), "***")?;
            ensure!(code != Some(0), "{line} succeeds");
        }
        for name in ["HEADWATER_STORE", "HEADWATER_WAL_STORE"] {
            check("serve --help", &[(name, value)], "", name)?;
        }
    }
    check(&format!("{SERVE} --store host=db password=hunter2"), &[], "", "password=***").map(drop)
}

#[test]
fn other_parameters_of_an_s3_url_are_refused_and_hidden() -> Result<()> {
    let line = format!("{SERVE} --store s3://bucket/a@b?x=hunter2");
    ensure!(check(&line, &[], "", "***")? == Some(2));
    Ok(())
}

#[test]
fn credentials_in_an_endpoint_are_rejected_with_the_variables_to_use() -> Result<()> {
    let host = format!("127.0.0.1:{}", ports::reserve());
    for (store, name, remedy) in [
        ("s3://bucket", "AWS_ENDPOINT", "AWS_SECRET_ACCESS_KEY"),
        ("s3://bucket", "AWS_ENDPOINT_URL_S3", "AWS_SECRET_ACCESS_KEY"),
        ("az://container", "AZURE_STORAGE_ENDPOINT", "AZURE_STORAGE_SAS_TOKEN"),
        ("gs://bucket", "GOOGLE_BASE_URL", "GOOGLE_APPLICATION_CREDENTIALS"),
    ] {
        for endpoint in [format!("http://key:hunter2@{host}"), format!("http://{host}/?sig=hunter2")] {
            ensure!(check(&format!("verify --store {store}"), &[(name, &endpoint)], "", remedy)? == Some(1));
        }
    }
    Ok(())
}

#[test]
fn errors_about_other_urls_hide_their_credentials() -> Result<()> {
    for (flag, value) in [
        ("otlp-endpoint", "https://user:hunter2@localhost"),
        ("otlp-endpoint", "https://localhost/?api-key=hunter2"),
        ("jwks", "https://user:hunter2@localhost/keys"),
        ("jwks", "ftp://localhost/keys?key=hunter2"),
        ("advertise", "http://user:hunter2@localhost:1"),
        ("advertise-named", "a=http://localhost:1,b=http://user:hunter2@localhost:2"),
        ("join", "localhost:1,user:hunter2@localhost:2"),
    ] {
        let file = format!("{flag} = '{value}'");
        for flags in [format!("--{flag} {value}"), format!("--{flag}={value}"), "--config node.toml".into()] {
            ensure!(check(&format!("{SERVE} --store ./s {flags}"), &[], &file, "***")? == Some(2));
        }
    }
    for line in ["verify s3://key:hunter2@bucket", "read http://localhost:1/a?signature=hunter2"] {
        check(line, &[], "", "***")?;
    }
    Ok(())
}

#[test]
fn responses_to_clients_do_not_quote_the_store() {
    run(async {
        let cluster = cluster!().nodes(1).slow_eviction().prepare().await?;
        let (minio, node, client) = (Minio::start(cluster.dir()).await?, cluster.node(1), cluster.client());
        let mut variables = minio.environment();
        let proxy = StoreProxy::start(&variables["AWS_ENDPOINT_URL_S3"]).await?;
        let endpoint = proxy.environment(1)["AWS_ENDPOINT"].clone();
        variables.insert("AWS_ENDPOINT_URL_S3".to_owned(), endpoint.clone());
        node.configure(|settings| {
            settings.store = STORE_URL.to_owned();
            settings.env.extend(variables);
        });
        node.start().await?;
        placed_stream(&cluster, node, "/old").await?;
        // The next process has to read the stream from the store.
        node.terminate().await?;
        node.start().await?;

        proxy.plant(vec![Rule::new(Effect::FailWithoutApplying(403), |method, path| {
            method == "PUT" || path.contains("/data/")
        })]);
        let read = client.get(node.url("/old?offset=-1")).send().await?;
        let create = client.put(node.url("/new")).send().await?;
        let (absent, subscription) = tokio::try_join!(
            client.get(node.url("/absent")).send(),
            client.get(node.url("/__ds/subscriptions/absent")).send(),
        )?;
        for response in [read, create, absent, subscription] {
            let text = response.expect(503)?.text();
            ensure!(!text.contains(&endpoint) && !text.contains("headwater/test"), "{text}");
        }
        Ok(())
    });
}
