//! A place for backups in memory, for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use parking_lot::Mutex;

use crate::store::{Files, Found};

/// Files in memory, each with its age. Clones share them.
#[derive(Debug, Clone, Default)]
#[cfg_attr(
    not(feature = "simulation"),
    expect(unreachable_pub, reason = "only simulations name it")
)]
pub struct Memory(Arc<Mutex<BTreeMap<String, (Bytes, Duration)>>>);

impl Memory {
    /// Makes all files older by this time. Otherwise they stay new.
    #[cfg_attr(
        not(feature = "simulation"),
        expect(unreachable_pub, reason = "only simulations name it")
    )]
    pub fn age(&self, by: Duration) {
        self.0.lock().values_mut().for_each(|(_, age)| *age += by);
    }

    /// Returns everything below a folder, by its path from there.
    fn below(&self, folder: &str) -> Vec<Found> {
        let files = self.0.lock();
        let found = files.iter().filter_map(|(name, (content, age))| {
            Some(Found {
                name: name.strip_prefix(folder)?.strip_prefix('/')?.to_owned(),
                bytes: content.len() as u64,
                age: *age,
            })
        });
        found.collect()
    }
}

impl Files for Memory {
    fn put<'a>(&'a self, name: &'a str, content: Bytes) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        let file = (content, Duration::ZERO);
        self.0.lock().insert(name.to_owned(), file);
        Box::pin(ready(Ok(())))
    }

    fn get<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Option<Bytes>>> {
        let file = self.0.lock().get(name).cloned();
        Box::pin(ready(Ok(file.map(|(content, _)| content))))
    }

    fn files<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<Found>>> {
        let mut files = self.below(folder);
        files.retain(|file| !file.name.contains('/'));
        Box::pin(ready(Ok(files)))
    }

    fn folders<'a>(&'a self, folder: &'a str) -> LocalBoxFuture<'a, anyhow::Result<Vec<String>>> {
        let files = self.below(folder).into_iter();
        let folders = files.filter_map(|file| Some(file.name.split_once('/')?.0.to_owned()));
        Box::pin(ready(Ok(Vec::from_iter(folders.collect::<BTreeSet<_>>()))))
    }

    fn delete<'a>(&'a self, name: &'a str) -> LocalBoxFuture<'a, anyhow::Result<()>> {
        self.0.lock().remove(name);
        Box::pin(ready(Ok(())))
    }
}
