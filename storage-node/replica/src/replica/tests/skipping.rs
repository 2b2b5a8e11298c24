//! Tests of what the scan for tombstones and expired values reads, and what it skips.

use super::fixture::{Fixture, write};
use crate::replica::Write;

impl Fixture {
    /// Creates a replica with many lasting values, which one scan has read.
    async fn scanned_once() -> Self {
        let fixture = Self::new().await;
        for number in 0..400 {
            fixture.put(&fixture.kv(&number.to_string()), "v").await;
        }
        assert_eq!(fixture.read_and_found().await, (400, 0));
        fixture
    }

    /// Scans all partitions, in pages of one record. Returns the numbers of records that were read, and of findings.
    async fn read_and_found(&self) -> (usize, usize) {
        let pages = self.scan_all(1).await;
        let found = pages.iter().map(|page| page.findings.len());
        (pages.len(), found.sum())
    }
}

#[tokio::test]
async fn lasting_values_are_read_once_after_each_start() {
    let fixture = Fixture::scanned_once().await;
    fixture.put(&fixture.kv("new"), "v").await;
    assert_eq!(fixture.read_and_found().await, (0, 0));
    let fixture = fixture.restart().await;
    assert_eq!(fixture.read_and_found().await, (401, 0));
    assert_eq!(fixture.read_and_found().await, (0, 0));
}

#[tokio::test]
async fn each_scan_reads_around_a_tombstone_until_it_is_gone() {
    let fixture = Fixture::scanned_once().await;
    let key = fixture.kv("key");
    let delete = Write {
        content: None,
        context: fixture.put(&key, "v").await,
        ..write(&key, "")
    };
    let minted = fixture.replica.write(delete).await.unwrap();
    minted.durable.await.unwrap();
    for _ in 0..3 {
        let (read, found) = fixture.read_and_found().await;
        assert!(read <= 3 && found == 1, "{read} read, {found} found");
        assert_eq!(fixture.replica.deleted(key.partition()).keys, 1);
    }
    fixture.put(&key, "again").await;
    fixture.read_and_found().await;
    assert_eq!(fixture.read_and_found().await, (0, 0));
}

/// The node would not notice the deletion of a keyspace that it has never known.
#[tokio::test]
async fn keys_of_an_unknown_keyspace_are_read_by_each_scan() {
    let fixture = Fixture::scanned_once().await;
    fixture.put(&fixture.fast("key"), "v").await;
    let fixture = fixture.restart().await;
    fixture.read_and_found().await;
    let (read, _) = fixture.read_and_found().await;
    assert!((1..=3).contains(&read), "{read}");
}
