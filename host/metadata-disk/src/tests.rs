use super::*;
use headwater_node_env::sim::World;
use headwater_node_metadata::storage::{MemorySink, Order, Row};
use proptest::prelude::*;
use std::ops::Bound;

const PATH: &str = "/data/engine";

fn few_pages() -> Options {
    Options { cache_bytes: 16 << 10, ..Options::default() }
}

fn create(world: &World, changes: Changes) -> (Engine, Arc<dyn Base>) {
    let env = world.env("n1");
    env.disk.create_dir_all(Path::new("/data")).unwrap();
    let engine = Engine::temporary(&env, "/data/new".into(), few_pages());
    let base = engine.commit(changes, b"0").unwrap();
    engine.keep_as(Path::new(PATH)).unwrap();
    (engine, base)
}

fn reopen(world: &World) -> Result<Reopened, Failure> {
    Engine::open(&world.env("n1"), PATH.into(), few_pages())
}

fn rows(base: &Arc<dyn Base>, order: Order) -> Vec<Row> {
    let mut rows = Vec::new();
    base.scan((Bound::Unbounded, Bound::Unbounded), order, &mut |row| {
        rows.push(row);
        true
    });
    rows
}

fn numbered(count: u16, len: usize) -> Changes {
    let rows = (0..count).map(|number| (number.to_be_bytes().to_vec(), Some(vec![number as u8; len])));
    Changes { rows: rows.collect(), ..Changes::default() }
}

/// The table, the key and the size of the value; or the table to clear.
type Step = (Vec<(u8, u8, Option<usize>)>, Option<u8>);

fn changes(base: &Arc<dyn Base>, (rows, cleared): &Step) -> Changes {
    let rows = rows.iter().map(|&(table, key, len)| (vec![table, key], len.map(|len| vec![key; len])));
    let cleared = cleared.map(|table| vec![table]).into_iter().collect();
    Changes { base: Some(base.clone()), rows: rows.collect(), cleared }
}

fn step() -> impl Strategy<Value = Step> {
    let row = (
        0..3u8,
        0..40u8,
        proptest::option::weighted(0.7, prop_oneof![9 => 0..300usize, 1 => 0..20_000usize]),
    );
    (proptest::collection::vec(row, 0..30), proptest::option::weighted(0.1, 0..3u8))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// A commit whose flush fails is followed by a power cut, which drops, tears or keeps each unflushed write.
    #[test]
    fn an_engine_equals_a_map_across_power_cuts(
        seed: u64,
        steps in proptest::collection::vec((step(), proptest::option::weighted(0.4, 0..5u64)), 1..12),
    ) {
        let world = World::new(seed);
        let (mut engine, mut base) = create(&world, Changes::default());
        let mut model = MemorySink.write(Changes::default()).unwrap();
        let mut earlier = Vec::new();
        for (number, (step, cut_after)) in (1u8..).zip(&steps) {
            let next = MemorySink.write(changes(&model, step)).unwrap();
            if let Some(flushes) = cut_after {
                world.disk("n1").stop_at_sync(*flushes);
                let is_committed = engine.commit(changes(&base, step), &[number]).is_ok();
                world.crash("n1");
                earlier.clear();
                let note;
                (engine, base, note) = reopen(&world).unwrap();
                prop_assert!(note == [number] || !is_committed);
                model = if note == [number] { next } else { model };
            } else {
                earlier.push((base.clone(), model.clone()));
                (base, model) = (engine.commit(changes(&base, step), &[number]).unwrap(), next);
            }
            prop_assert_eq!(rows(&base, Order::Ascending), rows(&model, Order::Ascending));
            prop_assert_eq!(base.get(&[1, 7]), model.get(&[1, 7]));
        }
        for (base, model) in earlier {
            prop_assert_eq!(rows(&base, Order::Descending), rows(&model, Order::Descending));
        }
    }
}

#[test]
fn a_flipped_bit_is_reported_or_harmless() {
    let world = World::new(1);
    let (engine, base) = create(&world, Changes::default());
    let expected = rows(
        &engine.commit(Changes { base: Some(base), ..numbered(400, 50) }, b"1").unwrap(),
        Order::Ascending,
    );
    let image = world.disk("n1").image();
    let used =
        image[Path::new(PATH)].chunks(4_096).enumerate().filter(|(_, block)| block.iter().any(|it| *it != 0));

    let mut reported = 0;
    let mut harmless = 0;
    for offset in used.flat_map(|(block, _)| [9, 25].map(|within| block * 4_096 + within)) {
        world.kill("n1");
        world.disk("n1").restore(image.clone());
        world.disk("n1").damage(Path::new(PATH), |bytes| bytes[offset] ^= 1);

        let read = reopen(&world).and_then(|(engine, base, note)| {
            let failure = Arc::new(OnceLock::new());
            let seen = failure.clone();
            engine.on_failure(move |failure| drop(seen.set(failure.clone())));
            let read = catch_unwind(AssertUnwindSafe(|| (rows(&base, Order::Ascending), note)));
            read.map_err(|_| failure.get().expect("the handler ran").clone())
        });
        match read {
            Ok(read) => {
                assert!(read == (expected.clone(), b"1".to_vec()), "offset {offset}");
                harmless += 1;
            }
            Err(failure) => {
                assert!(failure.is_damage && failure.cause.starts_with(PATH), "{failure:?}");
                reported += 1;
            }
        }
    }

    assert!(reported >= 10 && harmless >= 4, "{reported} reported, {harmless} harmless");
}

#[test]
fn a_page_with_other_contents_and_a_valid_checksum_is_reported() {
    use redb::StorageBackend;
    for is_zeroed in [false, true] {
        let world = World::new(1);
        drop(create(&world, numbered(200, 100)));
        let file = world.env("n1").disk.open(Path::new(PATH), false).unwrap();
        let pages = Pages::open(file.into(), Arc::default(), Arc::default()).unwrap();
        let leaf_of = |row: u8| {
            (4_096..pages.len().unwrap()).step_by(4_096).find_map(|offset| {
                let mut page = [0; 4_096];
                pages.read(offset, &mut page).ok()?;
                page.windows(100).any(|value| value == [row; 100]).then_some((offset, page))
            })
        };
        let other = if is_zeroed { [0; 4_096] } else { leaf_of(10).unwrap().1 };
        pages.write(leaf_of(120).unwrap().0, &other).unwrap();

        let (engine, base, _) = reopen(&world).unwrap();
        let reports = Arc::new(Mutex::new(Vec::new()));
        let seen = reports.clone();
        engine.on_failure(move |failure| seen.lock().push(failure.is_damage));
        for order in [Order::Ascending, Order::Descending] {
            assert!(catch_unwind(AssertUnwindSafe(|| rows(&base, order))).is_err());
        }
        assert_eq!(*reports.lock(), [true, true]);
    }
}

#[test]
fn rows_that_span_groups_of_pages_are_read_back_without_reading_the_file_at_startup() {
    let world = World::new(1);
    let (engine, base) = create(&world, Changes::default());
    engine.commit(Changes { base: Some(base), ..numbered(3, 3 << 20) }, b"1").unwrap();
    world.kill("n1");
    let options = few_pages();
    let (_, base, _) = Engine::open(&world.env("n1"), PATH.into(), options.clone()).unwrap();
    assert!(options.stats.reads.load(Relaxed) < 30);
    assert!(base.get(&[0, 2]) == Some(vec![2; 3 << 20]));
}

#[test]
fn a_full_disk_is_not_damage_but_a_missing_file_is() {
    let world = World::new(1);
    let (engine, base) = create(&world, numbered(10, 10));
    engine.on_failure(|failure| panic!("{failure:?}"));
    world.disk("n1").set_full(true);
    assert!(engine.commit(Changes { base: Some(base), ..numbered(20, 10) }, b"1").is_err());
    world.kill("n1");
    let (_, base, note) = reopen(&world).unwrap();
    assert_eq!((rows(&base, Order::Ascending).len(), &note[..]), (10, &b"0"[..]));
    world.disk("n1").delete(Path::new(PATH));
    assert!(reopen(&world).is_err_and(|failure| failure.is_damage));
}

#[test]
fn an_empty_engine_copies_a_base_and_then_accepts_only_its_own() {
    let world = World::new(1);
    let other = MemorySink.write(numbered(100, 100)).unwrap();
    let engine = Engine::scratch(&world.env("n1"), "/scratch".into());
    let on = |base: &Arc<dyn Base>| Changes { base: Some(base.clone()), ..Changes::default() };
    let copy = engine.write(on(&other)).unwrap();
    assert_eq!(rows(&copy, Order::Ascending), rows(&other, Order::Ascending));
    assert!(engine.write(on(&other)).is_err());
    let _next = engine.write(on(&copy)).unwrap();
    assert!(engine.write(on(&copy)).is_err());
    assert_eq!(world.disk("n1").files(), Vec::<PathBuf>::new());
}
