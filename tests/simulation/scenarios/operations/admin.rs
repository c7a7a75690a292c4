//! The admin API: status, changes and errors.

use crate::harness::{Cluster, run, sleep_ms, until};
use headwater_node_metadata::{Answer, Command, NodeId, Outcome};
use headwater_node_store::testing::{Fault, Op};
use http::{Method, StatusCode};
use std::time::Duration;

#[test]
fn probes_and_status_describe_the_cluster() {
    run(async {
        let cluster = Cluster::three(31).await;
        assert_eq!(cluster.admin(1, Method::GET, "/health", "").await.status, StatusCode::OK);
        assert_eq!(cluster.admin(1, Method::GET, "/ready", "").await.status, StatusCode::OK);
        cluster.create(1, "/a%20b").await;
        cluster.append(1, "/a%20b", "x").await;
        let shown = cluster.admin(2, Method::GET, "/admin/streams/a%20b", "").await.json();
        assert_eq!((&shown["ownership"], &shown["epoch"]), (&"opened".into(), &1.into()), "{shown}");
        for node in 1..=3 {
            let shown = cluster.admin(node, Method::GET, "/admin/streams/a%20b", "").await.json();
            assert_eq!(shown["tail"], 1, "the owner's tail through node {node}: {shown}");
        }
        let overview = cluster.admin(3, Method::GET, "/admin/cluster", "").await.json();
        assert_eq!(overview["streams"]["opened"], 1, "{overview}");
        assert_eq!(overview["voters"].as_array().map(Vec::len), Some(3), "{overview}");
        assert_eq!(overview["policy"]["name"], "least-ratio", "{overview}");
        let nodes = cluster.admin(1, Method::GET, "/admin/nodes", "").await.json();
        let ids: Vec<_> = nodes.as_array().unwrap().iter().map(|node| node["id"].as_u64().unwrap()).collect();
        assert_eq!(ids, [1, 2, 3]);
        let policies = cluster.admin(1, Method::GET, "/admin/policies", "").await.json();
        assert_eq!(policies["policies"][0]["ready_on"], serde_json::json!([1, 2, 3]), "{policies}");
        let metrics = cluster.admin(1, Method::GET, "/metrics", "").await;
        let text = String::from_utf8(metrics.body.to_vec()).unwrap();
        for family in
            ["headwater_ready 1", "headwater_raft_entries_applied_total", "headwater_store_puts_total"]
        {
            assert!(text.contains(family), "{family} is missing:\n{text}");
        }
    });
}

#[test]
fn only_client_requests_keep_a_stream_open() {
    run(async {
        let mut cluster = Cluster::new(37);
        for node in 1..=3 {
            let mut config = cluster.config(node);
            config.storage.idle_close = Duration::from_secs(2);
            cluster.try_start(config).await.unwrap();
            cluster.wait_until_serving(node).await;
        }
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let owner = cluster.owner(1, "/a").unwrap();
        for _ in 0..50 {
            assert_eq!(cluster.request(owner, Method::HEAD, "/a", "").await.status, StatusCode::OK);
            sleep_ms(100).await;
        }
        assert_eq!(cluster.owner(1, "/a"), Some(owner), "client requests must keep the stream open");
        for _ in 0..50 {
            for node in 1..=3 {
                let shown = cluster.admin(node, Method::GET, "/admin/streams/a", "").await.json();
                assert_eq!(shown["tail"], 1, "through node {node}: {shown}");
            }
            sleep_ms(100).await;
        }
        assert_eq!(cluster.owner(1, "/a"), None, "admin requests must not keep the stream open");
    });
}

#[test]
fn changed_slots_survive_a_restart() {
    run(async {
        let mut cluster = Cluster::three(32).await;
        let changed = cluster.admin(1, Method::POST, "/admin/nodes/3", r#"{"slots":7}"#).await;
        assert_eq!((changed.status, &changed.json()["slots"]), (StatusCode::OK, &7.into()));
        cluster.kill(3);
        cluster.start(3).await;
        let view = cluster.parts(3).metadata.view();
        assert_eq!(view.node(NodeId(3)).unwrap().slots, 7, "--slots applies only to the first registration");
    });
}

#[test]
fn transfer_keeps_the_data() {
    run(async {
        let cluster = Cluster::three(33).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let source = cluster.owner(1, "/a").unwrap();
        let target = 1 + source % 3;
        let body = format!(r#"{{"stream":"/a","to":{target}}}"#);
        let response = cluster.admin(1, Method::POST, "/admin/transfer", &body).await;
        assert_eq!(response.status, StatusCode::ACCEPTED, "{response:?}");
        cluster.append(source, "/a", "y").await;
        until(|| cluster.owner(1, "/a") == Some(target)).await;
        assert_eq!(cluster.read(source, "/a").await, "xy");
        let again = cluster.admin(1, Method::POST, "/admin/transfer", &body).await;
        assert_eq!(again.status, StatusCode::CONFLICT, "{again:?}");
    });
}

/// The stream is placed when the request arrives, and open when the transfer reaches the log.
#[test]
fn transfer_races_with_an_open() {
    run(async {
        let cluster = Cluster::three(49).await;
        cluster.create(1, "/opening").await;
        let metadata = &cluster.parts(1).metadata;
        let stream = metadata.view().stream_by_name("/opening").unwrap().id;
        let placed = metadata.propose(Command::Place { stream }).await;
        let Ok(Outcome::Applied(Answer::Placed { node: NodeId(source), .. })) = placed else {
            panic!("{placed:?}")
        };
        let target = 1 + source % 3;
        let point = "transfer.found/opening";
        cluster.fail_point(1, point, "pause");
        let body = format!(r#"{{"stream":"/opening","to":{target}}}"#);
        let opened = async {
            until(|| cluster.hits(1, point) > 0).await;
            cluster.append(source, "/opening", "x").await;
            cluster.fail_point(1, point, "off");
        };
        let (response, ()) = tokio::join!(cluster.admin(1, Method::POST, "/admin/transfer", &body), opened);
        assert_eq!(response.status, StatusCode::ACCEPTED, "{response:?}");
        until(|| cluster.owner(1, "/opening") == Some(target)).await;
    });
}

/// Only the source knows why a transfer is blocked, but any node reports it.
#[test]
fn blocked_transfer_reports_its_reason() {
    run(async {
        let cluster = Cluster::three(48).await;
        cluster.create(1, "/a").await;
        cluster.append(1, "/a", "x").await;
        let source = cluster.owner(1, "/a").unwrap();
        let [target, third] = [1 + source % 3, 1 + (source + 1) % 3];
        cluster.faults.one_in(1, Op::Put, "data/", Fault::Unavailable);
        let body = format!(r#"{{"stream":"/a","to":{target}}}"#);
        cluster.admin(third, Method::POST, "/admin/transfer", &body).await;
        let mut held = serde_json::Value::Null;
        for _ in 0..60 {
            held = cluster.admin(third, Method::GET, "/admin/streams/a", "").await.json()["transfer"]["held"]
                .clone();
            if held.is_string() {
                break;
            }
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        assert!(held.is_string(), "the transfer reports no reason");
        let drains = format!("/admin/nodes/{source}");
        cluster.admin(third, Method::POST, &drains, r#"{"draining":true}"#).await;
        let drain = cluster.admin(third, Method::GET, &drains, "").await.json()["drain"].clone();
        assert_eq!(drain["cannot_move"][0]["reason"], held, "the drain must report the same reason: {drain}");
        cluster.faults.clear();
        until(|| cluster.owner(1, "/a") == Some(target)).await;
    });
}

#[test]
fn errors_are_problem_documents() {
    run(async {
        let cluster = Cluster::three(34).await;
        let labels: Vec<String> = (0..100_000).map(|number| format!("\"{number}\":\"\"")).collect();
        let labels = format!("{{\"labels\":{{{}}}}}", labels.join(","));
        for (method, path, body, status) in [
            (Method::GET, "/admin/streams/none", "", StatusCode::NOT_FOUND),
            (Method::GET, "/admin/nothing", "", StatusCode::NOT_FOUND),
            (Method::GET, "/admin/streams?limit=x", "", StatusCode::BAD_REQUEST),
            (Method::POST, "/admin/nodes/9", r#"{"slots":1}"#, StatusCode::NOT_FOUND),
            (Method::POST, "/admin/nodes/x", r#"{"slots":1}"#, StatusCode::BAD_REQUEST),
            (Method::POST, "/admin/nodes/1", r#"{"slot":1}"#, StatusCode::BAD_REQUEST),
            (Method::POST, "/admin/nodes/1", "{}", StatusCode::BAD_REQUEST),
            (Method::POST, "/admin/nodes/1", r#"{"labels":{"":"x"}}"#, StatusCode::BAD_REQUEST),
            (Method::POST, "/admin/nodes/1", r#"{"labels":{"a=b":"x"}}"#, StatusCode::BAD_REQUEST),
            (Method::POST, "/admin/nodes/1", &labels, StatusCode::BAD_REQUEST),
            (Method::DELETE, "/admin/nodes/9", "", StatusCode::NOT_FOUND),
            (Method::POST, "/admin/transfer", r#"{"stream":"/none","to":1}"#, StatusCode::NOT_FOUND),
            (Method::PUT, "/admin/policies/x", "no component", StatusCode::UNPROCESSABLE_ENTITY),
            (Method::PUT, "/admin/policies/activate", "", StatusCode::METHOD_NOT_ALLOWED),
            (Method::POST, "/admin/policies/activate", r#"{"digest":"none"}"#, StatusCode::NOT_FOUND),
        ] {
            let response = cluster.admin(1, method.clone(), path, body).await;
            assert_eq!(response.status, status, "{method} {path}: {response:?}");
            assert_eq!(response.headers["content-type"], "application/problem+json");
            assert!(response.json()["detail"].as_str().is_some_and(|why| !why.is_empty()), "{response:?}");
        }
    });
}

#[test]
fn cross_origin_request_changes_nothing() {
    run(async {
        let cluster = Cluster::three(38).await;
        let page = ("origin", "https://example.com");
        let refused = cluster.admin_with(1, page, Method::DELETE, "/admin/nodes/2").await;
        assert_eq!(refused.status, StatusCode::UNAUTHORIZED, "{refused:?}");
        assert!(cluster.parts(1).metadata.view().session_of(NodeId(2)).is_some(), "node 2 was evicted");
        assert_eq!(cluster.admin_with(1, page, Method::GET, "/ready").await.status, StatusCode::OK);
    });
}

#[test]
fn wrong_method_lists_the_allowed_ones() {
    run(async {
        let cluster = Cluster::three(36).await;
        for path in [
            "/metrics",
            "/admin/cluster",
            "/admin/nodes",
            "/admin/nodes/9",
            "/admin/streams",
            "/admin/streams/a",
            "/admin/streams/a/accept-loss",
            "/admin/transfer",
            "/admin/rebalance",
            "/admin/policies",
            "/admin/policies/x",
            "/admin/policies/activate",
            "/admin/policies/rollback",
        ] {
            let refused = cluster.admin(1, Method::PATCH, path, "").await;
            assert_eq!(refused.status, StatusCode::METHOD_NOT_ALLOWED, "{path}: {refused:?}");
            assert_eq!(refused.headers["content-type"], "application/problem+json");
            let allowed = refused.headers["allow"].to_str().unwrap().to_owned();
            for method in ["GET", "HEAD", "POST", "PUT", "DELETE"] {
                let response = cluster.admin(1, method.parse().unwrap(), path, "{}").await;
                let known = response.status != StatusCode::METHOD_NOT_ALLOWED;
                assert_eq!(
                    known,
                    allowed.split(", ").any(|it| it == method),
                    "{method} {path}: {response:?}"
                );
            }
        }
        let unknown = cluster.admin(1, Method::PATCH, "/admin/nothing", "").await;
        assert_eq!(unknown.status, StatusCode::NOT_FOUND, "{unknown:?}");
    });
}

#[test]
fn a_token_protects_everything_but_the_probes() {
    run(async {
        let mut cluster = Cluster::new(35);
        let env = cluster.world.env("n1");
        env.disk.write_atomic("/token".as_ref(), b"secret\n").unwrap();
        let mut config = cluster.config(1);
        config.admin.admin_token_file = Some("/token".into());
        cluster.try_start(config).await.unwrap();
        cluster.wait_until_serving(1).await;
        assert_eq!(cluster.admin(1, Method::GET, "/ready", "").await.status, StatusCode::OK);
        let with_token = async |token: &str| {
            let bearer = format!("Bearer {token}");
            cluster.admin_with(1, ("authorization", &bearer), Method::GET, "/admin/cluster").await
        };
        for token in ["", "secre", "secret2"] {
            let refused = with_token(token).await;
            assert_eq!(refused.status, StatusCode::UNAUTHORIZED, "{token}");
            assert_eq!(refused.headers["www-authenticate"], "Bearer");
        }
        assert_eq!(with_token("secret").await.status, StatusCode::OK);
    });
}

#[test]
fn embedded_policy_does_not_replace_an_active_one() {
    run(async {
        let (mut cluster, founder, point) = (Cluster::new(50), 1, "policy.embed.1");
        cluster.fail_point(1, point, "pause");
        let config = cluster.config(founder);
        cluster.try_start(config).await.unwrap();
        until(|| cluster.hits(1, point) > 0).await;
        let own = include_bytes!("../../../../guest/prebuilt/highest-id.wasm");
        let own = cluster.activate(founder, "own", own).await;
        cluster.fail_point(1, point, "off");
        cluster.wait_until_serving(founder).await;
        let view = cluster.parts(founder).metadata.view();
        assert_eq!(view.active_policy().policy, own);
        assert!(view.policy_by_name("least-ratio").is_some(), "the embedded policy must be uploaded");
    });
}

#[test]
fn a_concurrent_change_of_the_fault_limit_refuses_an_activation() {
    run(async {
        let cluster = Cluster::three(51).await;
        let policy = headwater_node_policy::builtin().0;
        let activate = async |reference: &str, limit: Option<u32>| {
            let body = serde_json::json!({ "digest": reference, "rollback_after": limit }).to_string();
            cluster.admin(1, Method::POST, "/admin/policies/activate", &body).await.status
        };
        let limit = || cluster.parts(1).metadata.view().policy(policy).and_then(|policy| policy.fault_limit);
        assert_eq!(activate("least-ratio", Some(5)).await, StatusCode::OK);
        // A unique digest prefix, so that only this request hits the fail point.
        let reference = &policy.to_string()[..13];
        let point = &format!("policy.activate.{reference}");
        cluster.fail_point(1, point, "pause");
        let meanwhile = async {
            until(|| cluster.hits(1, point) > 0).await;
            assert_eq!(activate("least-ratio", Some(0)).await, StatusCode::OK);
            assert_eq!(limit(), None);
            cluster.fail_point(1, point, "off");
        };
        let (status, ()) = tokio::join!(activate(reference, Some(5)), meanwhile);
        assert_eq!((status, limit()), (StatusCode::CONFLICT, None));
        assert_eq!(activate(reference, Some(5)).await, StatusCode::OK);
        assert_eq!(limit(), Some(5));
    });
}

/// A name is ambiguous, for example after the newer version was rolled back automatically.
#[test]
fn rollback_of_an_ambiguous_name_needs_a_digest() {
    run(async {
        let mut cluster = Cluster::new(52);
        cluster.start(1).await;
        let older =
            cluster.activate(1, "p", include_bytes!("../../../../guest/prebuilt/highest-id.wasm")).await;
        let newer =
            cluster.activate(1, "p", include_bytes!("../../../../guest/prebuilt/rendezvous.wasm")).await;
        let roll_back = async |reference: &str| {
            let body = serde_json::json!({ "digest": reference }).to_string();
            cluster.admin(1, Method::POST, "/admin/policies/rollback", &body).await
        };
        let active = || cluster.parts(1).metadata.view().active_policy().policy;
        for expected in [newer, older] {
            let refused = roll_back("p").await;
            assert_eq!((refused.status, active()), (StatusCode::CONFLICT, expected), "{refused:?}");
            // In the second round it is already inactive.
            let left = roll_back(&newer.to_string()[..12]).await;
            assert_eq!((left.status, active()), (StatusCode::OK, older), "{left:?}");
        }
    });
}

/// The nodes were upgraded to a version with another interface, but the old policy is still active.
///
/// Cases: WSM-07.
#[test]
fn incompatible_policy_is_reported_with_a_remedy() {
    run(async {
        let cluster = Cluster::three(39).await;
        let component = include_bytes!("../../../../host/policy/tests/released/0.1.0.wasm");
        let shown = cluster.admin(2, Method::GET, "/admin/cluster", "").await.json();
        assert!(shown["policy"]["without_effect"].is_null(), "{shown}");
        let old = cluster.activate(2, "old", component).await;
        // The native rule decides, identically on every node.
        for (number, owner) in [(0, 1), (1, 2), (2, 3)] {
            let path = format!("/s{number}");
            cluster.create(1, &path).await;
            cluster.append(1, &path, "x").await;
            assert_eq!(cluster.owner(1, &path), Some(owner));
        }
        for node in 1..=3 {
            until(|| cluster.parts(node).policies.broken(old).is_some()).await;
            let cluster_shown = cluster.admin(node, Method::GET, "/admin/cluster", "").await.json();
            let list = cluster.admin(node, Method::GET, "/admin/policies", "").await.json();
            for why in [&cluster_shown["policy"]["without_effect"], &list["without_effect"]] {
                let why = why.as_str().expect("no reason is reported");
                for part in
                    ["`old` cannot run", "built-in rule is used", "activate", "headwater:policy@0.1.0"]
                {
                    assert!(why.contains(part), "{why}");
                }
            }
            let policies = list["policies"].as_array().unwrap();
            let broken: Vec<_> = policies.iter().filter(|it| it["broken"].is_string()).collect();
            assert!(broken.len() == 1 && broken[0]["name"] == "old", "{list}");
            let metrics = cluster.admin(node, Method::GET, "/metrics", "").await;
            let text = String::from_utf8(metrics.body.to_vec()).unwrap();
            assert!(text.contains("\nheadwater_policy_without_effect 1\n"), "{text}");
        }
        cluster.assert_converged().await;
        // A repeated rollback, or one after an automatic rollback, leaves the working policy active.
        for _ in 0..2 {
            let back =
                cluster.admin(1, Method::POST, "/admin/policies/rollback", r#"{"digest": "old"}"#).await;
            assert_eq!(
                (back.status, &back.json()["name"]),
                (StatusCode::OK, &"least-ratio".into()),
                "{back:?}"
            );
        }
        let limited = r#"{"digest": "old", "rollback_after": 9}"#;
        let again = cluster.admin(1, Method::POST, "/admin/policies/activate", limited).await;
        assert_eq!(again.status, StatusCode::CONFLICT, "expected an immediate conflict: {again:?}");
        let limit = cluster.parts(1).metadata.view().policy(old).map(|policy| policy.fault_limit);
        assert_eq!(limit, Some(None), "a rejected activation must change nothing");
    });
}
