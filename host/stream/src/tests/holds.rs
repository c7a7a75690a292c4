//! The background work for streams on hold.

use super::fake::*;
use headwater_node_metadata::*;

fn set_hold(process: &Process, is_held: bool) {
    let outcome = process.log.now(Command::SetHold { prefix: "/held".into(), is_held });
    assert!(matches!(outcome, Outcome::Applied(_)), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn a_sweep_gets_past_more_held_streams_than_one_batch_examines() {
    const HELD: u64 = 5_100;
    let cluster = Cluster::new();
    let process = cluster.start(1, 100, settings(), Crash::never());
    let add_expired = |name: String, at_ms| {
        process.log.now(Command::CreateStream(CreateStream {
            name: name.into(),
            content_type: "text/plain".into(),
            expiry: Expiry::At(at_ms),
            now_ms: 0,
            eof: false,
            body: None,
            fork: None,
            retention: Retention::default(),
        }))
    };

    set_hold(&process, true);
    for number in 0..HELD {
        add_expired(format!("/held/{number}"), 2);
    }
    add_expired("/last".to_owned(), 3);
    assert_eq!(process.streams.sweep().await, Ok(0));
    assert_eq!(process.streams.sweep().await, Ok(1));

    // The next pass starts over, and no longer reads the held streams.
    add_expired("/first".to_owned(), 1);
    add_expired("/last".to_owned(), 3);
    assert_eq!(process.streams.sweep().await, Ok(2));

    let index = cluster.view().index();
    assert_eq!(process.streams.sweep().await, Ok(0));
    assert_eq!((cluster.view().index(), cluster.view().totals().total()), (index, HELD));

    set_hold(&process, false);
    assert_eq!(process.streams.sweep().await, Ok(128));
}
