//! Copies one partition into a backup: from one owner if all copies that answer are identical, else merged from all of
//! them.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use annulus_proto::admin::v1::{KeyRecord, ReadStatesRequest, ReadStatesResponse};
use annulus_ring::{NodeIndex, PartitionId};
use anyhow::Context as _;
use bytes::Bytes;
use futures::future::join_all;
use parking_lot::Mutex;

use crate::collections::{Collection, Spread};
use crate::format::{self, Manifest, Object, ObjectName, Origin, Page, PartitionList};
use crate::merging::Merging;
use crate::mistake::Mistake;
use crate::nodes::{Held, Nodes};
use crate::objects::{Cutter, Filled};
use crate::rate::Rate;
use crate::slices::{Part, Slices, Sum};
use crate::store::Store;

/// State that all partitions of a backup share.
pub(crate) struct Copying<'a> {
    pub(crate) store: &'a Store,
    pub(crate) nodes: &'a Nodes<'a>,
    pub(crate) rate: &'a Rate,
    pub(crate) cluster: &'a Origin,
    pub(crate) backup: &'a str,
    pub(crate) began_ms: u64,
    /// Internal names of the `strong` keyspaces.
    pub(crate) strong: BTreeSet<String>,
    /// Earlier backups, the newest first, with their manifests if they are complete; their pages may be reused.
    pub(crate) earlier: Vec<(&'a str, Option<&'a Manifest>)>,
    pub(crate) found: Finds,
}

/// Results that a backup collects while it runs.
#[derive(Debug, Default)]
pub(crate) struct Finds {
    /// Objects in the store with their sizes in bytes; an object with the wrong size was cut short and is written
    /// again.
    pub(crate) objects: Mutex<HashMap<ObjectName, u64>>,
    /// Bytes of the objects that are new.
    pub(crate) new_bytes: AtomicU64,
    /// Names of owners that did not answer, so that some partition was copied without them.
    pub(crate) left_out: Mutex<BTreeSet<String>>,
}

impl Copying<'_> {
    /// Copies a partition. Returns its list and that list's hash.
    pub(crate) async fn partition(
        &self,
        partition: PartitionId,
    ) -> anyhow::Result<(ObjectName, PartitionList)> {
        let earlier = self.earlier_pages(partition).await?;
        let pages = Mutex::new(Vec::new());
        let copied = self.nodes.insist_while_advancing(
            || pages.lock().len(),
            async |held: &Held| self.add_pages(held, partition, &earlier, &pages).await,
        );
        copied
            .await
            .with_context(|| format!("partition {partition}"))?;
        let list = PartitionList::new(self.cluster.clone(), partition.0, pages.into_inner());
        let content = Bytes::from(serde_json::to_vec(&list)?);
        let name = ObjectName::of(&content);
        let path = PartitionList::path(self.backup, partition.0.into());
        self.store.put(&path, content).await?;
        self.nodes.watcher.partition_done();
        Ok((name, list))
    }

    /// Returns the partition's pages from the newest earlier backup that contains it, even if that backup was not
    /// completed.
    async fn earlier_pages(&self, partition: PartitionId) -> anyhow::Result<Vec<Page>> {
        for (backup, manifest) in &self.earlier {
            let path = PartitionList::path(backup, partition.0.into());
            let file = self.store.get(&path).await?.and_then(Result::ok);
            // A backup with a new key must not need the old one.
            let Some(file) = file.filter(|file| file.is_current) else {
                continue;
            };
            // A damaged list is ignored; then more is read from the nodes.
            let list = format::read::<PartitionList>(&path, &file.content).ok();
            let list = list.filter(|list| match manifest {
                Some(manifest) => manifest.has_list(partition.0.into(), &file.content),
                None => list.is_sealed(),
            });
            if let Some(list) = list.filter(|list| list.cluster == *self.cluster) {
                return Ok(list.pages);
            }
        }
        Ok(Vec::new())
    }

    /// Copies the slices after those of `pages`, which earlier attempts have left.
    async fn add_pages(
        &self,
        held: &Held,
        partition: PartitionId,
        earlier: &[Page],
        pages: &Mutex<Vec<Page>>,
    ) -> anyhow::Result<()> {
        let mut owners = held.placement.owners(partition);
        if Mistake::CopyNotCompared.is_made() {
            owners = &owners[..1];
        }
        let asked = owners.iter().map(|owner| held.sums(*owner, partition));
        let (mut copies, mut told, mut failed) = (Vec::new(), Vec::new(), Vec::new());
        for (owner, answer) in owners.iter().zip(join_all(asked).await) {
            match answer {
                Ok(sums) => {
                    copies.push(*owner);
                    told.push(sums);
                }
                Err(error) => failed.push(error),
            }
        }
        let needed = held.needed(owners.len());
        if copies.len() < needed
            && let Some(error) = failed.pop()
        {
            return Err(error.into());
        }
        if !failed.is_empty() {
            self.nodes.some_failed(held).await;
        }
        let left_out = failed.into_iter().map(|failed| failed.node);
        self.found.left_out.lock().extend(left_out);
        let slices = Slices::told_by(&told);
        let parts = {
            let there = self.found.objects.lock();
            let is_whole = |object: &Object| there.get(&object.name) == Some(&object.bytes);
            let is_there = |page: &Page| page.objects.iter().all(is_whole);
            let first = pages.lock().last().map_or(0, |page| page.slices.end);
            slices.plan(first, earlier.to_vec(), is_there, held.keys_of_an_object())
        };
        for part in parts {
            let page = match part {
                Part::Kept(page) => page,
                Part::Read(range) => {
                    let agreed = slices.agreed(&range);
                    let paging = Paging {
                        copying: self,
                        held,
                        partition,
                        slices: range,
                    };
                    paging.page(&copies, agreed).await?
                }
            };
            pages.lock().push(page);
        }
        Ok(())
    }

    async fn passed(&self, bytes: usize) {
        self.nodes.watcher.passed(bytes);
        self.rate.spend(bytes).await;
    }

    async fn put(&self, (object, content): Filled) -> anyhow::Result<Object> {
        let object = self.store.keys().stored(object);
        let known = self.found.objects.lock().insert(object.name, object.bytes);
        if known != Some(object.bytes) {
            let written = self.store.put(&object.name.path(), content).await;
            if !Mistake::SealedWithoutObjects.is_made() {
                written?;
            }
            let new_bytes = &self.found.new_bytes;
            new_bytes.fetch_add(object.bytes, Ordering::Relaxed);
        }
        Ok(object)
    }
}

/// The slices of a partition that are being read into one page.
struct Paging<'a> {
    copying: &'a Copying<'a>,
    held: &'a Held,
    partition: PartitionId,
    slices: Range<u32>,
}

impl Paging<'_> {
    /// Reads the slices: from one of these copies if all of them told the same checksum (`agreed`), else from all.
    async fn page(&self, copies: &[NodeIndex], agreed: Option<Sum>) -> anyhow::Result<Page> {
        let one = [copies[usize::from(self.partition.0) % copies.len()]];
        let read = if agreed.is_some() { &one[..] } else { copies };
        let (mut page, spread) = self.read(read).await?;
        // If the page has the checksum that all copies told before, nothing has changed while it was read.
        if agreed.is_none() || page.sum != agreed {
            let again = self.read_again(copies, spread).await?;
            page.objects.extend(again);
        }
        Ok(page)
    }

    /// Reads the slices from these copies and merges them. Also returns the collections that came in several answers.
    async fn read(&self, copies: &[NodeIndex]) -> anyhow::Result<(Page, Spread)> {
        let seed = self.held.placement.hash_seed();
        let mut merging = Merging::new(seed, &self.copying.strong, copies.len());
        let mut after = vec![Bytes::new(); copies.len()];
        let mut spread = Spread::new(copies.len());
        let mut cutter = Cutter::new(self.copying.began_ms);
        let (mut objects, mut sum) = (Vec::new(), Sum::default());
        loop {
            if let Some(copy) = merging.lacks() {
                let answer = self.answer(copies[copy], &after[copy]).await?;
                spread.note(copy, &after[copy], &answer.records);
                sum = sum.plus(Sum {
                    hash: answer.hash,
                    keys: answer.records.len() as u64,
                });
                after[copy] = answer.last.unwrap_or_default();
                merging.add(copy, answer.records);
            } else if let Some(record) = merging.take()? {
                if let Some(filled) = cutter.add(record)? {
                    objects.push(self.copying.put(filled).await?);
                }
            } else {
                break;
            }
        }
        let (last, keys) = cutter.end();
        if let Some(filled) = last {
            objects.push(self.copying.put(filled).await?);
        }
        let page = Page {
            slices: self.slices.clone(),
            sum: (copies.len() == 1).then_some(sum),
            keys,
            objects,
        };
        Ok((page, spread))
    }

    /// Reads the own records of these collections again, as all copies have them now. Returns more objects for the
    /// page; a restore merges these records with the earlier ones.
    async fn read_again(
        &self,
        copies: &[NodeIndex],
        spread: Spread,
    ) -> anyhow::Result<Vec<Object>> {
        let (mut cutter, mut objects) = (Cutter::new(self.copying.began_ms), Vec::new());
        for collection in spread.found() {
            let mut known = Vec::new();
            for copy in copies {
                let own = self.own_record(*copy, &collection).await?;
                let news = own.filter(|own| !known.contains(own));
                known.extend(news);
            }
            for record in known {
                if let Some(filled) = cutter.add(record)? {
                    objects.push(self.copying.put(filled).await?);
                }
            }
        }
        if let (Some(last), _) = cutter.end() {
            objects.push(self.copying.put(last).await?);
        }
        Ok(objects)
    }

    /// Returns the own record of a collection from a copy, if it has one.
    async fn own_record(
        &self,
        copy: NodeIndex,
        collection: &Collection,
    ) -> anyhow::Result<Option<KeyRecord>> {
        let seed = self.held.placement.hash_seed();
        let mut after = collection.before.clone();
        loop {
            let answer = self.answer(copy, &after).await?;
            let last = answer.records.last();
            let is_over = last.is_none_or(|last| collection.is_before(last, seed));
            let mut records = answer.records.into_iter();
            let own = records.find(|record| collection.is_own(record));
            if own.is_some() || is_over {
                return Ok(own);
            }
            after = answer.last.unwrap_or_default();
        }
    }

    /// Reads the next records of a copy's slices, after this position.
    async fn answer(&self, copy: NodeIndex, after: &Bytes) -> anyhow::Result<ReadStatesResponse> {
        let asked = ReadStatesRequest {
            partition: self.partition.0.into(),
            epoch: self.held.placement.epoch().0,
            first_slice: self.slices.start,
            end_slice: self.slices.end,
            after: after.clone(),
            limit_bytes: self.copying.rate.piece_bytes(),
        };
        let answer = self.held.states(copy, asked).await?;
        let bytes = answer.records.iter();
        let bytes = bytes.map(|record| record.key.len() + record.member.len() + record.state.len());
        self.copying.passed(bytes.sum()).await;
        Ok(answer)
    }
}
