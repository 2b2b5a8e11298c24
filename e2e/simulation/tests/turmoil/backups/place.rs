//! A place for backups that is slow, and whose requests fail before or after they have had their effect.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use annulus_backup::{Files, Found, Memory};
use annulus_node::simulation::Chance;
use anyhow::{Result, ensure};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use tokio::time::sleep;

/// Longest time that a request takes to the place, and its answer back, in milliseconds.
const SLOWEST_MS: u64 = 40;

#[derive(Debug)]
pub(super) struct Place {
    pub(super) memory: Memory,
    chance: Chance,
    /// How many of 1,000 requests get lost, and as many answers.
    pub(super) loses: AtomicU64,
    /// How many of the next objects are refused.
    pub(super) refuses_objects: AtomicU64,
    /// Whether deletes of objects are held up on their way.
    pub(super) holds_deletes: AtomicBool,
}

impl Place {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            memory: Memory::default(),
            chance: Chance::new(seed, "place"),
            loses: AtomicU64::new(0),
            refuses_objects: AtomicU64::new(0),
            holds_deletes: AtomicBool::new(false),
        }
    }

    async fn travel(&self) -> Result<()> {
        sleep(Duration::from_millis(self.chance.within(1..SLOWEST_MS))).await;
        let is_lost = self.chance.hits(self.loses.load(Ordering::Relaxed));
        ensure!(!is_lost, "the place does not answer");
        Ok(())
    }

    fn ask<'a, T: 'a>(
        &'a self,
        request: impl FnOnce() -> LocalBoxFuture<'a, Result<T>> + 'a,
    ) -> LocalBoxFuture<'a, Result<T>> {
        Box::pin(async move {
            self.travel().await?;
            let answer = request().await?;
            self.travel().await?;
            Ok(answer)
        })
    }
}

impl Files for Place {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> LocalBoxFuture<'a, Result<()>> {
        let left = self.refuses_objects.load(Ordering::Relaxed);
        if left > 0 && name.starts_with("objects/") {
            self.refuses_objects.store(left - 1, Ordering::Relaxed);
            return Box::pin(async { anyhow::bail!("the place is full") });
        }
        self.ask(|| self.memory.put(name, content))
    }

    fn get<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Result<Option<Bytes>>> {
        self.ask(|| self.memory.get(name))
    }

    fn files<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, Result<Vec<Found>>> {
        self.ask(|| self.memory.files(folder))
    }

    fn folders<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, Result<Vec<String>>> {
        self.ask(|| self.memory.folders(folder))
    }

    fn delete<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, Result<()>> {
        Box::pin(async move {
            while name.starts_with("objects/") && self.holds_deletes.load(Ordering::Relaxed) {
                sleep(Duration::from_millis(SLOWEST_MS)).await;
            }
            self.ask(|| self.memory.delete(name)).await
        })
    }
}
