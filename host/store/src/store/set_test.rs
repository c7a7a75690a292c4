use super::*;
use crate::Kind;
use headwater_node_env::sim::World;
use object_store::memory::InMemory;
use parking_lot::Mutex;

/// Stores that come into being when their URL is first opened.
type Network = Arc<Mutex<BTreeMap<String, Arc<InMemory>>>>;

async fn cluster(network: &Network, url: &str, id: u128) -> Stores {
    let network = network.clone();
    let env = World::new(id as u64).env("n1");
    let open = move |url: &str| {
        let objects = network.lock().entry(url.to_owned()).or_default().clone();
        Ok::<_, StoreError>(Store::from_object_store(objects, Kind::S3, env.clone()))
    };
    let store = open(url).unwrap();
    store.claim_cluster(id).await.unwrap();
    Stores::from(store).with_opener(Arc::new(open))
}

async fn claim(store: &Stores, url: &str) -> Result<WalStore, StoreError> {
    let claimed = store.claim_wal_store(url, &store.open_wal_store(url)?).await?;
    Ok(claimed.separate().unwrap().0.clone())
}

#[tokio::test(start_paused = true)]
async fn only_an_empty_store_or_the_clusters_own_is_claimed() {
    let network = Network::default();
    let one = cluster(&network, "s3://one", 1).await;
    let two = cluster(&network, "s3://two", 2).await;
    let location = claim(&one, "s3://wal").await.unwrap();
    assert_eq!(claim(&one, "s3://wal").await.unwrap(), location);
    let backup = one.open_wal_store("s3://backup").unwrap();
    backup.create_object(&layout::backup_entry(0), "entry".into()).await.unwrap();
    for (url, cause) in [
        ("s3://wal", "a WAL store of cluster"),
        ("s3://one", "the --store of a cluster"),
        ("s3://two", "the --store of a cluster"),
        ("s3://backup", "holds a backup"),
    ] {
        let error = claim(&two, url).await.unwrap_err().to_string();
        assert!(error.contains(url) && error.contains(cause), "{error}");
    }
    assert!(!one.main.is_wal_store().await.unwrap() && !backup.is_wal_store().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_location_resolves_only_to_the_store_with_its_id() {
    let network = Network::default();
    let store = cluster(&network, "s3://main", 1).await;
    let location = claim(&store, "s3://wal").await.unwrap();
    let id_at = async |store: &Stores, location: Option<&WalStore>| {
        let found = store.find_wal(location).await.map_err(|error| error.to_string())?;
        Ok::<_, String>(found.cluster_id().await.unwrap().unwrap())
    };
    assert_eq!(id_at(&store, None).await, Ok(1));
    assert_eq!(id_at(&store, Some(&location)).await, Ok(location.id));

    let moved = network.lock().remove("s3://wal").unwrap();
    network.lock().insert("s3://moved".to_owned(), moved);
    assert!(id_at(&store, Some(&location)).await.unwrap_err().contains("s3://wal: it is empty"));
    assert!(store.with_wal_store("s3://wal").await.is_err());
    claim(&store, "s3://wal").await.unwrap();
    assert!(id_at(&store, Some(&location)).await.unwrap_err().contains("another store"));
    let redirected = store.with_wal_store("s3://moved").await.unwrap();
    assert_eq!(id_at(&redirected, Some(&location)).await, Ok(location.id));
}

#[test]
fn a_wal_store_can_have_its_own_variables() {
    let select = |all: &str| {
        let pairs = all.split(' ').filter_map(|pair| pair.split_once('='));
        let selected = wal_variables(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let selected = selected.iter().filter(|(name, _)| !name.starts_with(WAL_PREFIX));
        Vec::from_iter(selected.map(|(name, value)| format!("{name}={value}"))).join(" ")
    };
    let main = "AWS_ENDPOINT=main AWS_REGION=main PGPASSFILE=main PGSSLMODE=main";
    assert_eq!(select(&format!("{main} HEADWATER_WAL_STORE=url")), format!("{main} STORE=url"));
    assert_eq!(
        select(&format!("{main} HEADWATER_WAL_AWS_REGION=wal HEADWATER_WAL_PGPASSFILE=wal")),
        "AWS_REGION=wal PGPASSFILE=wal PGSSLMODE=main"
    );
}
