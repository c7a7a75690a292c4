//! A backup keeps close reasons and timers.

use super::{COMMIT, back_up, on_wal, restore, sleep};
use crate::harness::Wal;
use crate::scenarios::endings::{Wait, close_in_every_way, create, expect_reasons, open};
use tokio::time::Instant;

#[test]
fn a_backup_has_committed_and_uncommitted_close_reasons() {
    for (wal, pause) in [(Wal::Files, 0), (Wal::Objects, 0), (Wal::Files, COMMIT)] {
        on_wal(wal, async |source, mut copy| {
            close_in_every_way(&source).await.unwrap();
            sleep(pause).await;
            back_up(&source, &copy).await.unwrap();
            restore(&mut copy).await;
            expect_reasons(&copy, 1).await.unwrap();
        });
    }
}

#[test]
fn the_restore_of_a_backup_restarts_the_wait() {
    on_wal(Wal::Files, async |mut source, mut copy| {
        create(&source, "/unwritten").await.unwrap();
        open(&source, "/written").await.unwrap();
        back_up(&source, &copy).await.unwrap();
        source.kill(1);
        sleep(60).await;
        let began = Instant::now();
        restore(&mut copy).await;
        Wait::since(began).expect_ends(&copy, &["/unwritten", "/written"]).await.unwrap();
    });
}
