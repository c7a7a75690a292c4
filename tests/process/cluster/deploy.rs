//! Starts local clusters from the arguments and variables in `host/deploy`, without a container engine.

use anyhow::{Context, Result, ensure};
use headwater_harness::minio::{Minio, STORE_URL};
use headwater_harness::{eventually, ports, run, test_dir, tools};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use tokio::process::{Child, Command};

const BINARY: &str = env!("CARGO_BIN_EXE_headwater");
const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/host/deploy");

/// One node, as a deployment file describes it.
struct Definition {
    args: Vec<String>,
    env: BTreeMap<String, String>,
    /// Directories of the node, and the local ones that stand in for them.
    mounts: Vec<(String, PathBuf)>,
    /// Where clients and peers would reach it.
    client: String,
    peer: String,
}

struct LocalNode {
    _child: Child,
    url: String,
    admin: String,
    log: PathBuf,
    env: BTreeMap<String, String>,
}

impl LocalNode {
    /// Runs a command with only the node's variables, as an engine does in its container.
    async fn exec(&self, args: &[String]) -> Result<String> {
        output(Command::new(BINARY).env_clear().envs(&self.env).args(args)).await
    }
}

impl Definition {
    /// Starts the node, with local stand-ins for its addresses, directories and store.
    fn start(self, minio: &Minio, log: PathBuf) -> Result<LocalNode> {
        let [client, admin, peer] = [(); 3].map(|()| format!("127.0.0.1:{}", ports::reserve()));
        let addresses = BTreeMap::from([
            ("0.0.0.0:4437".to_owned(), client.clone()),
            ("0.0.0.0:4537".to_owned(), admin.clone()),
            ("0.0.0.0:4637".to_owned(), peer.clone()),
            (format!("https://{}", self.client), format!("https://{client}")),
            ("https://localhost:4537".to_owned(), format!("https://{admin}")),
            (format!("https://{}", self.peer.replace(":4637", ":4537")), format!("https://{admin}")),
            (self.peer, peer),
        ]);
        let localize = |value: &str| {
            if value.starts_with('/') {
                let mut paths = self.mounts.iter().filter_map(|(from, to)| {
                    Some(to.join(Path::new(value).strip_prefix(from).ok()?).display().to_string())
                });
                paths.next().with_context(|| format!("{value} is not mounted"))
            } else if value.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok()) {
                addresses
                    .get(value)
                    .cloned()
                    .with_context(|| format!("{value} is not an address of the node"))
            } else {
                Ok(value.to_owned())
            }
        };
        let mut command = Command::new(BINARY);
        let mut env = minio.environment();
        for word in self.args.iter().flat_map(|arg| arg.splitn(2, '=')) {
            command.arg(localize(word)?);
        }
        for (name, value) in self.env.iter().filter(|(name, _)| !name.starts_with("AWS_")) {
            env.insert(name.clone(), localize(value)?);
        }
        command.env_clear().envs(&env);
        command.args(["--exit-with-stdin", "--evict-after", "20s"]).stdin(Stdio::piped());
        let child = command.stderr(fs::File::create(&log)?).kill_on_drop(true).spawn()?;
        Ok(LocalNode {
            _child: child,
            url: format!("https://{client}"),
            admin: format!("https://{admin}"),
            log,
            env,
        })
    }
}

async fn output(command: &mut Command) -> Result<String> {
    let output = command.kill_on_drop(true).output().await?;
    ensure!(output.status.success(), "{:?}: {output:?}", command.as_std().get_program());
    Ok(String::from_utf8(output.stdout)?)
}

async fn parse_yaml(text: &str) -> Result<Vec<Value>> {
    let script = "import json, sys, yaml; json.dump(list(yaml.safe_load_all(sys.argv[1])), sys.stdout)";
    Ok(serde_json::from_str(&output(Command::new(tools::python()?).args(["-c", script, text])).await?)?)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

async fn make_credentials(directory: &Path) -> Result<PathBuf> {
    let (credentials, mut script) =
        (directory.join("credentials"), Command::new(format!("{DEPLOY}/make-credentials")));
    output(script.arg(&credentials).args(["node1", "node2", "node3"])).await?;
    Ok(credentials)
}

/// Checks that the nodes form one cluster that speaks TLS and requires tokens.
async fn check_cluster(directory: &Path, definitions: Vec<Definition>) -> Result<()> {
    check_cluster_and_exec(directory, definitions, &[]).await
}

/// Also checks that each of `commands` succeeds in the container of each node.
async fn check_cluster_and_exec(
    directory: &Path,
    definitions: Vec<Definition>,
    commands: &[Vec<String>],
) -> Result<()> {
    ensure!(definitions.len() == 3);
    let (minio, credentials) = (Minio::start(directory).await?, directory.join("credentials"));
    let start = |(index, it): (usize, Definition)| it.start(&minio, directory.join(format!("{index}.log")));
    let nodes = definitions.into_iter().enumerate().map(start).collect::<Result<Vec<_>>>()?;
    let curl = async |url: &str, args: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "--max-time", "30", "--location-trusted", "-w", "%{http_code}"]);
        output(curl.arg("--cacert").arg(credentials.join("ca.crt")).args(args).arg(url)).await
    };
    for node in &nodes {
        for path in ["/health", "/ready"] {
            let probed = eventually(path, || async {
                let response = curl(&format!("{}{path}", node.admin), &[]).await?;
                ensure!(response.ends_with("200"), "{response}");
                Ok(())
            });
            probed.await.with_context(|| fs::read_to_string(&node.log).unwrap_or_default())?;
        }
    }
    let mut create = Command::new(BINARY);
    create
        .args(["token", "create", "--prefix", "/a/", "--allow", "create,append,read", "--json"])
        .env("HEADWATER_ADMIN_URL", &nodes[0].admin)
        .env("HEADWATER_ADMIN_TOKEN_FILE", credentials.join("admin-token"))
        .env("HEADWATER_CA_FILE", credentials.join("ca.crt"));
    let created: Value = serde_json::from_str(&output(&mut create).await?)?;
    let bearer = format!("Authorization: Bearer {}", text(&created["token"]));
    let put = ["-X", "PUT", "-H", &bearer, "-H", "Content-Type: text/plain", "-d", "hello "];
    let response = curl(&format!("{}/a/s", nodes[0].url), &put).await?;
    ensure!(response == "201", "{response}");
    for node in &nodes {
        let url = format!("{}/a/s?offset=-1", node.url);
        let (allowed, denied) = (curl(&url, &["-H", &bearer]).await?, curl(&url, &[]).await?);
        ensure!(allowed == "hello 200" && denied.ends_with("401"), "{allowed}, {denied}");

        for args in commands {
            eventually("a command in the container", || node.exec(args)).await?;
        }
    }
    Ok(())
}

async fn helm(directory: &Path, args: &[&str], values: &[&str]) -> Result<String> {
    let mut helm = Command::new(tools::helm()?);
    helm.env_clear().env("HOME", directory).args(args).arg(format!("{DEPLOY}/helm"));
    helm.args(["--set", &format!("image.repository=localhost/headwater,store.url={STORE_URL}")]);
    output(helm.args(values.iter().flat_map(|value| ["--set", value]))).await
}

#[test]
fn the_helm_chart_renders_a_secured_cluster() {
    run(async {
        let directory = &test_dir()?;
        let secret = make_credentials(directory).await?.join("node1");
        helm(directory, &["lint", "--strict"], &[]).await?;
        let objects = parse_yaml(&helm(directory, &["template", "prod", "-n", "apps"], &[]).await?).await?;
        let set = objects.iter().find(|it| it["kind"] == "StatefulSet").context("no StatefulSet")?;
        let (spec, pod) = (&set["spec"], &set["spec"]["template"]["spec"]);
        let peers = objects.iter().find(|it| it["metadata"]["name"] == spec["serviceName"]);
        ensure!(peers.context("no headless Service")?["spec"]["publishNotReadyAddresses"] == true);
        ensure!(spec["podManagementPolicy"] == "Parallel" && pod["securityContext"]["runAsNonRoot"] == true);
        let container = &pod["containers"][0];
        let ready = json!({ "path": "/ready", "port": "admin", "scheme": "HTTPS" });
        ensure!(container["readinessProbe"]["httpGet"] == ready, "{container}");

        let mut definitions = Vec::new();
        let first = spec["ordinals"]["start"].as_u64().context("no first ordinal")?;
        for index in (first..).take(spec["replicas"].as_u64().context("no replicas")? as usize) {
            let name = format!("{}-{index}", text(&set["metadata"]["name"]));
            let mut mounts = Vec::new();
            for mount in items(&container["volumeMounts"]) {
                let local = directory.join(&name).join(text(&mount["name"]));
                fs::create_dir_all(&local)?;
                let volumes = items(&pod["volumes"]).filter(|volume| volume["name"] == mount["name"]);
                for item in volumes.flat_map(|volume| items(&volume["secret"]["items"])) {
                    fs::copy(secret.join(text(&item["key"])), local.join(text(&item["path"])))?;
                }
                mounts.push((text(&mount["mountPath"]), local));
            }
            let expand = |arg| {
                let arg = text(arg).replace("$(POD_NAME)", &name).replace("$(POD_INDEX)", &index.to_string());
                // As on a machine without a zone.
                arg.replace("$(POD_ZONE)", "")
            };
            let host = format!("{name}.{}.apps.svc.cluster.local", text(&spec["serviceName"]));
            let (client, peer) = (format!("{host}:4437"), format!("{host}:4637"));
            let args = items(&container["args"]).map(expand).collect();
            let variables = items(&container["env"]).filter(|it| it["value"].is_string());
            let env = variables.map(|it| (text(&it["name"]), expand(&it["value"]))).collect();
            definitions.push(Definition { args, env, mounts, client, peer });
        }

        let test = objects.iter().find(|it| it["metadata"]["annotations"]["helm.sh/hook"] == "test");
        let test = test.context("no test")?;
        let probe: Vec<_> = items(&test["spec"]["containers"][0]["args"]).map(text).collect();
        ensure!(probe[..3] == ["probe", "ready", "--url=https://prod-headwater.apps.svc:4437"], "{probe:?}");
        ensure!(test["metadata"]["labels"]["app.kubernetes.io/name"] == "headwater-test", "{test}");
        let commands = [probe[..2].to_vec(), vec!["doctor".to_owned()]];
        check_cluster_and_exec(directory, definitions, &commands).await
    });
}

#[test]
fn the_restore_job_is_rendered_on_request_with_the_settings_of_the_nodes() {
    run(async {
        let directory = tempfile::tempdir()?;
        let values = [
            "walStore.url=postgres://me@db/mine,postgres.passwordSecretName=login,store.secretName=bucket",
            "serviceAccountName=identity,persistence.size=7Gi",
            "restore.enabled=true,restore.extraArgs={--dry-run}",
        ];
        let release = helm(directory.path(), &["template", "prod"], &values[..2]).await?;
        ensure!(!release.contains("kind: Job"), "{release}");
        let upgrade = helm(directory.path(), &["template", "prod", "--is-upgrade"], &values).await;
        ensure!(upgrade.is_err_and(|error| error.to_string().contains("only to `helm template`")));

        let objects = parse_yaml(&helm(directory.path(), &["template", "prod"], &values).await?).await?;
        let find = |kind: &'static str| objects.iter().find(|it| it["kind"] == kind).context(kind);
        let set = &find("StatefulSet")?["spec"];
        let job = &find("Job")?["spec"];
        let claim = find("PersistentVolumeClaim")?;
        ensure!(claim["metadata"]["name"] == "data-prod-headwater-1", "{claim}");
        ensure!(claim["spec"] == set["volumeClaimTemplates"][0]["spec"], "{claim}");
        ensure!(job["backoffLimit"] == 0);
        ensure!(job["template"]["metadata"]["labels"]["app.kubernetes.io/name"] == "headwater-restore");

        let node = &set["template"]["spec"];
        let pod = &job["template"]["spec"];
        ensure!(pod["serviceAccountName"] == "identity", "{pod}");
        ensure!(pod["volumes"][0]["persistentVolumeClaim"]["claimName"] == claim["metadata"]["name"]);
        ensure!(items(&pod["volumes"]).skip(1).eq(items(&node["volumes"])), "{pod}");
        for key in ["image", "env", "envFrom", "volumeMounts"] {
            ensure!(pod["containers"][0][key] == node["containers"][0][key], "{key}");
        }

        let args: Vec<_> = items(&pod["containers"][0]["args"]).map(text).collect();
        for flag in ["--wal-store=", "--cluster-secret-file=", "--peer-tls-ca=", "--dry-run"] {
            ensure!(args.iter().any(|arg| arg.starts_with(flag)), "{flag}: {args:?}");
        }
        // Fails at an unknown flag.
        output(Command::new(BINARY).args(args).arg("--help")).await?;
        Ok(())
    });
}

#[test]
fn the_helm_chart_takes_options_and_rejects_mistakes() {
    run(async {
        let directory = tempfile::tempdir()?;
        let render = async |values: &[&str]| helm(directory.path(), &["template", "prod"], values).await;
        let open =
            render(&["tls.enabled=false,peerTls.enabled=false", "nodeSelector.zone=a,store.secretName=keys"]);
        let open = open.await?;
        ensure!(!open.to_lowercase().contains("https") && !open.contains("tls"), "{open}");
        let objects = parse_yaml(&open).await?;
        let set = objects.iter().find(|it| it["kind"] == "StatefulSet").context("no StatefulSet")?;
        let pod = &set["spec"]["template"]["spec"];
        ensure!(pod["nodeSelector"]["zone"] == "a", "{pod}");
        ensure!(pod["containers"][0]["envFrom"][0]["secretRef"]["name"] == "keys", "{pod}");
        let monitored = render(&["serviceMonitor.enabled=true"]).await?;
        ensure!(parse_yaml(&monitored).await?.iter().any(|it| it["kind"] == "ServiceMonitor"));
        for text in ["ServiceMonitor", "--admin-read-token-file=", "path: admin-read-token"] {
            ensure!(monitored.contains(text) && !open.contains(text), "{text}");
        }
        let with_policy =
            render(&["initialPolicy.component=builtin:rules,initialPolicy.config=a: \"b\""]).await?;
        ensure!(parse_yaml(&with_policy).await?.iter().any(|it| it["data"]["config"] == "a: \"b\""));
        for text in ["--initial-policy=builtin:rules", "--initial-policy-config=", "name: initial-policy"] {
            ensure!(with_policy.contains(text) && !open.contains(text), "{text}");
        }
        for (value, expected) in [
            ("initialPolicy.config=x", "needs initialPolicy.component"),
            ("restore.enabled=true", "set persistence.size"),
            ("store.url=", "set store.url"),
            ("store.url=file:///a", "url"),
            ("tls.enable=false", "enable"),
            ("store.url=s3://key:secret@bucket", "store.secretName"),
            ("walStore.url=s3://key:secret@bucket", "walStore.secretName"),
            ("walStore.url=postgres://me:secret@db/mine", "postgres.passwordSecretName"),
            ("walStore.url=file:///a", "url"),
        ] {
            let error = render(&[value]).await.err().with_context(|| format!("{value} is accepted"))?;
            ensure!(error.to_string().contains(expected), "{error}");
        }
        Ok(())
    });
}

/// The nodes' template, the restore Job's template, and the test pod.
fn pods(objects: &[Value]) -> Result<[&Value; 3]> {
    let find = |kind: &'static str| objects.iter().find(|it| it["kind"] == kind).context(kind);
    Ok([&find("StatefulSet")?["spec"]["template"], &find("Job")?["spec"]["template"], find("Pod")?])
}

#[test]
fn the_helm_chart_can_leave_the_ids_to_the_platform() {
    run(async {
        let directory = tempfile::tempdir()?;
        let keys = ["runAsUser", "runAsGroup", "fsGroup"];
        let no_ids =
            "podSecurityContext.runAsUser=,podSecurityContext.runAsGroup=,podSecurityContext.fsGroup=null";
        for (value, expected) in [
            // As with the values of an older chart.
            ("podSecurityContext=null", [Some(65532); 3]),
            ("podSecurityContext.runAsUser=1000", [Some(1000), Some(65532), Some(65532)]),
            (no_ids, [None; 3]),
        ] {
            let values = ["restore.enabled=true,persistence.size=1Gi", value];
            let objects = parse_yaml(&helm(directory.path(), &["template", "prod"], &values).await?).await?;
            for pod in pods(&objects)? {
                let context = &pod["spec"]["securityContext"];
                ensure!(keys.map(|key| context[key].as_u64()) == expected, "{value}: {context}");
                ensure!(context["runAsNonRoot"] == true, "{value}: {context}");
            }
        }
        Ok(())
    });
}

#[test]
fn the_helm_chart_renders_for_parent_charts_and_argo_cd() {
    run(async {
        let directory = tempfile::tempdir()?;
        let values = [
            // A parent chart passes these on.
            "enabled=true,global.team=chat",
            "restore.enabled=true,persistence.size=1Gi,serviceMonitor.enabled=true",
            "initialPolicy.component=builtin:rules,initialPolicy.config=x,podAnnotations.team=chat",
        ];
        let rendered = helm(directory.path(), &["template", "prod", "-n", "apps"], &values).await?;
        let objects = parse_yaml(&rendered).await?;
        for object in &objects {
            ensure!(object["metadata"]["namespace"] == "apps", "{object}");
        }
        for pod in pods(&objects)? {
            ensure!(pod["metadata"]["annotations"]["team"] == "chat", "{pod}");
        }

        let set = objects.iter().find(|it| it["kind"] == "StatefulSet").context("no StatefulSet")?;
        let claim = &set["spec"]["volumeClaimTemplates"][0];
        ensure!(claim["apiVersion"] == "v1" && claim["kind"] == "PersistentVolumeClaim", "{claim}");
        Ok(())
    });
}

#[test]
fn the_helm_chart_merges_labels_that_it_also_sets() {
    run(async {
        let directory = tempfile::tempdir()?;
        let values = [
            r"podLabels.app\.kubernetes\.io/name=chat,podLabels.app\.kubernetes\.io/version=v7",
            r"serviceMonitor.enabled=true,serviceMonitor.labels.app\.kubernetes\.io/version=v7",
        ];
        let render = async |template| {
            helm(directory.path(), &["template", "prod", "--show-only", template], &values).await
        };

        // Strict parsers reject a repeated key. The StatefulSet has this one for itself and for its pods.
        let monitor = render("templates/servicemonitor.yaml").await?;
        let set = render("templates/statefulset.yaml").await?;
        ensure!(monitor.matches("app.kubernetes.io/version:").count() == 1, "{monitor}");
        ensure!(set.matches("app.kubernetes.io/version:").count() == 2, "{set}");

        let objects = parse_yaml(&set).await?;
        let labels = &objects[0]["spec"]["template"]["metadata"]["labels"];
        ensure!(labels["app.kubernetes.io/name"] == "headwater", "{labels}");
        ensure!(labels["app.kubernetes.io/version"] == "v7", "{labels}");
        Ok(())
    });
}

#[test]
fn the_helm_chart_mounts_the_password_and_ca_of_a_wal_store() {
    run(async {
        let directory = tempfile::tempdir()?;
        let values = [
            "walStore.url=postgres://me@db:5433/mine?table=wal,walStore.secretName=variables",
            "postgres.passwordSecretName=login,postgres.caSecretName=authority,store.secretName=bucket",
        ];
        let objects = parse_yaml(&helm(directory.path(), &["template", "prod"], &values).await?).await?;
        let set = objects.iter().find(|it| it["kind"] == "StatefulSet").context("no StatefulSet")?;
        let pod = &set["spec"]["template"]["spec"];
        let container = &pod["containers"][0];
        ensure!(items(&container["args"]).any(|it| it == "--wal-store=postgres://me@db:5433/mine?table=wal"));
        let wal_store = json!({ "secretRef": { "name": "variables" }, "prefix": "HEADWATER_WAL_" });
        ensure!(
            container["envFrom"] == json!([{ "secretRef": { "name": "bucket" } }, wal_store]),
            "{container}"
        );
        for (variable, secret) in [("PGPASSFILE", "login"), ("PGSSLROOTCERT", "authority")] {
            let volume =
                items(&pod["volumes"]).find(|it| it["secret"]["secretName"] == secret).context(secret)?;
            let mount =
                items(&container["volumeMounts"]).find(|it| it["name"] == volume["name"]).context(secret)?;
            let file =
                format!("{}/{}", text(&mount["mountPath"]), text(&volume["secret"]["items"][0]["path"]));
            let expected = json!({ "name": variable, "value": file });
            ensure!(items(&container["env"]).any(|it| *it == expected), "{container}");
        }
        Ok(())
    });
}

#[test]
fn the_helm_chart_delays_shutdown_and_can_leave_restarts_to_evictions() {
    run(async {
        let directory = tempfile::tempdir()?;
        let delay = json!({ "preStop": { "sleep": { "seconds": 5 } } });
        for (version, values, lifecycle, strategy) in [
            ("1.30.0", &[][..], &delay, "RollingUpdate"),
            ("1.34.1-eks", &["updateStrategy=OnDelete"], &delay, "OnDelete"),
            // Kubernetes would reject a delay in these cases.
            ("1.29.0", &[], &Value::Null, "RollingUpdate"),
            ("1.30.0", &["preStopSeconds=0"], &Value::Null, "RollingUpdate"),
            ("1.30.0", &["terminationGracePeriodSeconds=3"], &Value::Null, "RollingUpdate"),
        ] {
            let rendered =
                helm(directory.path(), &["template", "prod", "--kube-version", version], values).await?;
            let objects = parse_yaml(&rendered).await?;
            let spec =
                &objects.iter().find(|it| it["kind"] == "StatefulSet").context("no StatefulSet")?["spec"];
            ensure!(
                spec["template"]["spec"]["containers"][0]["lifecycle"] == *lifecycle,
                "{version} {values:?}"
            );
            ensure!(spec["updateStrategy"]["type"] == strategy, "{spec}");
        }
        Ok(())
    });
}

#[test]
fn the_helm_chart_passes_the_zone_and_keeps_the_labels_of_the_user() {
    run(async {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join("node.toml"), "label = { rack = '7' }")?;
        let variable = |name: &str, value: &str| format!("extraEnv[0].name={name},extraEnv[0].value={value}");
        let args = |list: &str| format!("extraArgs={{{list}}}");
        let (rack, both) = (json!({ "rack": "7" }), json!({ "rack": "7", "zone": "a" }));
        for (version, values, expected) in [
            ("1.35.0", "replicas=3".to_owned(), json!({ "zone": "a" })),
            ("1.32.0", args("--label=rack=7"), rack.clone()),
            ("1.35.0", args("--label=rack=7"), both.clone()),
            ("1.35.0", args("--label=subzone=x"), json!({ "subzone": "x", "zone": "a" })),
            ("1.35.0", args("--label=zone=x"), json!({ "zone": "x" })),
            ("1.35.0", args(r"--label,rack=7\,zone=x"), json!({ "rack": "7", "zone": "x" })),
            ("1.35.0", args("--config=node.toml"), rack.clone()),
            ("1.35.0", variable("HEADWATER_CONFIG", "node.toml"), rack.clone()),
            ("1.35.0", variable("HEADWATER_LABEL", "rack=7"), rack),
            ("1.35.0", variable("HEADWATER_LABEL", r"rack=7\,zone=$(POD_ZONE)"), both),
        ] {
            let template = ["template", "prod", "--kube-version", version];
            let objects = parse_yaml(&helm(directory.path(), &template, &[values.as_str()]).await?).await?;
            let set = objects.iter().find(|it| it["kind"] == "StatefulSet").context("no StatefulSet")?;
            let container = &set["spec"]["template"]["spec"]["containers"][0];
            let expand = |value: &Value| text(value).replace("$(POD_ZONE)", "a");
            let mut node = Command::new(BINARY);
            node.env_clear().current_dir(directory.path());
            node.args(["serve", "--node-id=1", "--data=data", "--store=memory://", "--dump-config"]);
            // The earlier arguments name files that exist only in a pod.
            let is_earlier = |arg: &String| !arg.starts_with("--label") && !arg.starts_with("--config");
            node.args(items(&container["args"]).map(expand).skip_while(is_earlier));
            for entry in items(&container["env"]).filter(|it| text(&it["name"]).starts_with("HEADWATER_")) {
                node.env(text(&entry["name"]), expand(&entry["value"]));
            }
            let config: Value = serde_json::from_str(&output(&mut node).await?)?;
            ensure!(config["labels"] == expected, "{version} {values}: {}", config["labels"]);
        }
        Ok(())
    });
}

#[test]
fn images_come_from_maintained_sources() -> Result<()> {
    for file in ["Containerfile", "compose.yaml"] {
        let text = fs::read_to_string(format!("{DEPLOY}/{file}"))?;
        for discontinued in ["minio/minio", "minio/mc", "debian12", "bookworm"] {
            ensure!(!text.contains(discontinued), "{file} uses {discontinued}");
        }
    }
    Ok(())
}

/// Railway refuses to build an image that does.
#[test]
fn the_image_declares_no_volume() -> Result<()> {
    ensure!(!fs::read_to_string(format!("{DEPLOY}/Containerfile"))?.contains("VOLUME"));
    Ok(())
}

#[test]
fn the_compose_file_describes_a_secured_cluster() {
    run(async {
        let directory = &test_dir()?;
        make_credentials(directory).await?;
        let file = parse_yaml(&fs::read_to_string(format!("{DEPLOY}/compose.yaml"))?).await?;
        let mut definitions = Vec::new();
        for name in ["node1", "node2", "node3"] {
            let service = &file[0]["services"][name];
            let mount = |volume: &Value| {
                let mut parts = volume.as_str()?.split(':');
                let local = directory.join(parts.next()?);
                Some((parts.next()?.to_owned(), local))
            };
            let published =
                |port: &Value| Some(port.as_str()?.strip_suffix(":4437")?.replace("127.0.0.1", "localhost"));
            let env = service["environment"].as_object().context("no environment")?;
            definitions.push(Definition {
                args: items(&service["command"]).map(text).collect(),
                env: env.iter().map(|(name, value)| (name.clone(), text(value))).collect(),
                mounts: items(&service["volumes"]).filter_map(mount).collect(),
                client: items(&service["ports"]).find_map(published).context("no client port")?,
                peer: format!("{name}:4637"),
            });
        }

        let probe: Vec<_> = items(&file[0]["x-node"]["healthcheck"]["test"]).map(text).collect();
        ensure!(probe == ["CMD", "headwater", "probe", "ready"], "{probe:?}");
        let commands = [probe[2..].to_vec(), vec!["doctor".to_owned()]];
        check_cluster_and_exec(directory, definitions, &commands).await
    });
}

/// An engine that stops sends SIGTERM, so the servers exit with 0, after which `on-failure` starts nothing.
#[test]
fn compose_services_return_after_the_engine_restarts() {
    run(async {
        let file = parse_yaml(&fs::read_to_string(format!("{DEPLOY}/compose.yaml"))?).await?;
        for (name, service) in file[0]["services"].as_object().context("no services")? {
            let expected = if name == "bucket" { Value::Null } else { json!("unless-stopped") };
            ensure!(service["restart"] == expected, "{name}: {}", service["restart"]);
        }
        Ok(())
    });
}

#[test]
fn the_systemd_unit_describes_a_secured_cluster() {
    run(async {
        let directory = &test_dir()?;
        let installed = "/usr/local/bin/headwater";
        let credentials = make_credentials(directory).await?;
        let unit = fs::read_to_string(format!("{DEPLOY}/systemd/headwater.service"))?;
        let copy = directory.join("headwater.service");
        fs::write(&copy, unit.replace(installed, BINARY))?;
        let verified = Command::new("systemd-analyze").arg("verify").arg(&copy).output().await;
        let verified = verified.context("cannot run systemd-analyze")?;
        // Unknown settings are only warnings.
        let has_warnings = String::from_utf8_lossy(&verified.stderr).contains("headwater.service");
        ensure!(verified.status.success() && !has_warnings, "{verified:?}");

        let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")?.strip_prefix(installed));
        let command = command.context("no ExecStart")?;
        let variables = fs::read_to_string(format!("{DEPLOY}/systemd/headwater.env"))?;
        let definitions = (1..=3).map(|id| {
            let name = format!("node{id}");
            let variables = variables.replace("node1", &name).replace("NODE_ID=1", &format!("NODE_ID={id}"));
            let pairs =
                variables.lines().filter(|line| !line.starts_with('#')).filter_map(|it| it.split_once('='));
            Definition {
                args: command.split_whitespace().map(str::to_owned).collect(),
                env: pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
                mounts: vec![
                    ("/etc/headwater".to_owned(), credentials.join(&name)),
                    ("/var/lib/headwater".to_owned(), directory.join(&name)),
                ],
                client: format!("{name}.example:4437"),
                peer: format!("{name}.example:4637"),
            }
        });
        check_cluster(directory, definitions.collect()).await
    });
}

#[test]
fn only_the_owner_and_the_group_can_read_the_credentials_of_a_node() {
    run(async {
        let directory = &test_dir()?;
        // The second run renews them.
        make_credentials(directory).await?;
        let node = make_credentials(directory).await?.join("node1");
        super::file_modes::expect_private(&node).await?;
        let unreadable = output(Command::new("find").arg(&node).args(["!", "-perm", "-g=r"])).await?;
        ensure!(unreadable.is_empty(), "{unreadable}");

        let file = parse_yaml(&fs::read_to_string(format!("{DEPLOY}/compose.yaml"))?).await?;
        let groups = &file[0]["services"]["node1"]["group_add"];
        ensure!(text(&groups[0]) == "root" && text(&groups[1]).starts_with("${CREDENTIALS_GID"), "{groups}");
        Ok(())
    });
}
