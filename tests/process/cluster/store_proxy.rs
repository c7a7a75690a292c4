//! The harness's proxy in front of MinIO, because other tests rely on its faults taking effect.

use headwater_harness::s3::{Effect, Rule, StoreProxy};
use headwater_harness::{Client, run};

#[test]
fn store_faults_apply_before_or_after_the_request() {
    run(async {
        let dir = std::env::temp_dir().join(format!("headwater-proxy-{}", std::process::id()));
        std::fs::create_dir_all(&dir)?;
        let proxy = StoreProxy::with_server(&dir).await?;
        let base = format!("{}/headwater", proxy.environment(7)["AWS_ENDPOINT"]);
        let client = Client::new();
        let put = |name: &str, body: &'static str| {
            let url = format!("{base}/{name}");
            client.put(url).header("if-none-match", "*").header("authorization", AUTHORIZATION).body(body)
        };
        let get = |name: &str| client.get(format!("{base}/{name}")).header("authorization", AUTHORIZATION);

        put("a", "first").send().await?.expect(200)?;
        put("a", "second").send().await?.expect(412)?;
        assert_eq!(get("a").send().await?.expect(200)?.body, "first");

        proxy.plant(vec![Rule::puts(Effect::LoseResponse).times(1)]);
        assert!(put("b", "stored").send().await.is_err(), "the response was not lost");
        assert_eq!(get("b").send().await?.expect(200)?.body, "stored");
        put("c", "after the first").send().await?.expect(200)?;

        proxy.plant(vec![Rule::puts(Effect::FailWithoutApplying(503))]);
        put("d", "never").send().await?.expect(503)?;
        get("d").send().await?.expect(404)?;
        proxy.plant(vec![Rule::puts(Effect::FailAfterApplying(409))]);
        put("e", "stored").send().await?.expect(409)?;
        proxy.clear();
        assert_eq!(get("e").send().await?.expect(200)?.body, "stored");
        assert_eq!(proxy.affected(), 3);

        for (node, status) in [(8, 200), (7, 503)] {
            proxy.plant(vec![Rule::of_node(Effect::FailWithoutApplying(503), node)]);
            get("a").send().await?.expect(status)?;
        }
        drop(proxy);
        std::fs::remove_dir_all(&dir)?;
        Ok(())
    });
}

const AUTHORIZATION: &str = "AWS4-HMAC-SHA256 Credential=node-7/20260101/us-east-1/s3/aws4_request, \
                             SignedHeaders=host, Signature=0";
