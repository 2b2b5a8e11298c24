//! Asks the site which keyspaces it accepts, and notes what else its answer shows.

use std::collections::{BTreeMap, BTreeSet};
use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;

use annulus_proto::model::KeyspaceName;
use annulus_proto::site::v1::ShareResponse;
use annulus_replica::keyspace::Keyspace;
use annulus_replica::keyspace::history::Parted;
use annulus_replica::mistake::{self, Mistake};
use tokio::time::Instant;

use super::Comparer;
use crate::site_notes::{Obstacle, can_be_shared};
use crate::sites::due::Due;
use crate::sites::meeting::Meeting;
use crate::sites::record::shared_keyspace;
use crate::sites::way::WayError;

/// Longest time between two requests for the keyspaces that the site accepts. Partitions that are compared more often
/// should not wait for it. These requests also show whether the site can be reached while nothing is written.
const ASK_EVERY: Duration = Duration::from_secs(5);

/// Number of further nodes of the site that are asked after one has refused a keyspace. It may have missed its creation.
const SECOND_OPINIONS: u8 = 5;

impl Comparer {
    /// Asks which keyspaces the site does not accept. Nothing of those is sent, so that they don't hold up others.
    pub(super) async fn ask_what_it_takes(&mut self) -> Result<(), WayError> {
        let now = self.now();
        let every = ASK_EVERY.min(self.parts.settings.compare_interval);
        if self.asked.is_some_and(|asked| now < asked + every) && !self.site.has_failed() {
            return Ok(());
        }
        let named = self.parts.node.site_notes.named(&self.parts.node.keyspaces);
        let placement = self.parts.node.placement.current();
        let own = placement.map_or_else(String::new, |it| it.cluster_id().to_string());
        let mut meeting = Meeting::new(own.clone());
        let asked = named.iter().map(|it| shared_keyspace(it, &meeting));
        let (places, answer) = self.way.share(asked.collect(), own).await?;
        let told = named.iter().zip(&answer.incarnations);
        let parted = told.filter_map(|(it, told)| Some((&it.name, meeting.hear(it, told).err()?)));
        let parted: BTreeMap<_, _> = parted.collect();
        let made = answer.made.clone().into_iter().chain(repeat(0));
        let started_ms = answer.unwitnessed_start_ms;
        self.note_who_answers(answer);
        self.note_start(started_ms, now);
        // The site is not told that a keyspace is a cache here, and may accept what is never sent.
        let unfit = named.iter().filter(|keyspace| !can_be_shared(keyspace));
        let refused = places.into_iter().map(|place| &named[place]).chain(unfit);
        let refused: BTreeSet<_> = refused.map(|keyspace| keyspace.name.clone()).collect();
        for keyspace in refused.iter().filter(|name| !self.site.refuses(name)) {
            self.log_refusal(keyspace, parted.get(keyspace));
        }
        self.doubt(&named, &refused);
        for partition in self.site.set_refused(refused.clone(), now) {
            self.due.begin_anew(partition); // what was compared so far lacks a keyspace
        }
        for keyspace in refused.iter().filter(|it| self.taken.contains_key(*it)) {
            // The site accepted the keyspace before, and no longer has any of its data.
            for partition in self.copies().into_keys() {
                self.site.takes(keyspace, partition);
            }
        }
        let names = named.iter().map(|keyspace| keyspace.name.clone());
        let taken = names.zip(made).filter(|(name, _)| !refused.contains(name));
        self.note_taken(taken.collect(), now);
        self.asked = Some(now);
        meeting.end(&self.parts).await;
        Ok(())
    }

    fn log_refusal(&self, keyspace: &KeyspaceName, parted: Option<&Parted>) {
        let why = match parted {
            None => "both need it, named in their `sites.keyspaces`, with the same `conflict`, siblings or lww, and without \
                     `evict`".to_owned(),
            Some(parted) => format!(
                "{parted}, so deleted keys could come back; see \"A site that is refused\" in docs/operations/sites.md"
            ),
        };
        let (site, keyspace) = (self.site.name(), keyspace.given());
        tracing::warn!(
            site,
            keyspace,
            "this keyspace is not shared with another site: {why}"
        );
    }

    /// Goes on to another node of the site while this one's refusals may be due to its being out of date.
    fn doubt(&mut self, named: &[Arc<Keyspace>], refused: &BTreeSet<KeyspaceName>) {
        let mut accepted = named.iter().filter(|it| !refused.contains(&it.name));
        if accepted.any(|keyspace| self.site.refuses(&keyspace.name)) {
            self.doubts = 0; // this node knows more than the last, to which further changes would lead back
        } else if refused.iter().any(|name| !self.site.refuses(name)) {
            self.doubts = SECOND_OPINIONS;
        }
        if self.doubts > 0 {
            self.doubts -= 1;
            self.way.leave_soon();
        }
    }

    /// Notes which keyspaces the site accepts. If it has created one of them again, all partitions are compared anew.
    fn note_taken(&mut self, mut taken: BTreeMap<KeyspaceName, u64>, now: Instant) {
        let mut is_new = false;
        for (name, made) in &mut taken {
            let before = self.taken.get(name).copied().unwrap_or(*made);
            is_new |= before < *made;
            *made = before.max(*made); // the node that answers may not know yet
        }
        self.taken = taken;
        if is_new {
            self.compare_all_anew(now);
        }
    }

    /// Notes when a node there last started on a disk that may be older. If that is news, all partitions are compared
    /// anew.
    fn note_start(&mut self, started_ms: u64, now: Instant) {
        let before = self.unwitnessed_start_ms.unwrap_or(started_ms);
        self.unwitnessed_start_ms = Some(before.max(started_ms));
        if before < started_ms && !mistake::is_made(Mistake::UnwitnessedStartIgnored) {
            tracing::info!(
                site = self.site.name(),
                "another site has restarted, perhaps on older disks: all data is compared with it"
            );
            self.compare_all_anew(now);
        }
    }

    fn compare_all_anew(&mut self, now: Instant) {
        for partition in self.copies().into_keys() {
            self.site.may_lack_all(partition, now);
            self.due.begin_anew(partition);
        }
    }

    /// Notes which cluster answers and which sites it names. Logs it if tombstones have to be kept because of that.
    fn note_who_answers(&mut self, answer: ShareResponse) {
        if !self.cluster.is_empty() && self.cluster != answer.cluster_id {
            self.due = Due::default(); // it is a new one, and has nothing
            self.taken.clear();
            self.unwitnessed_start_ms = None;
        }
        self.cluster = answer.cluster_id;
        self.site.met(&self.cluster);
        let own = self.parts.node.site_notes.names(&self.parts.settings.name);
        let theirs = answer.sites.into_iter().collect();
        self.site.set_names(&theirs, &own);
        let obstacle = self.site.obstacle();
        let why = match obstacle {
            Some(Obstacle::TooOld) => "its version takes no part in removing them; upgrade it",
            Some(Obstacle::ListsDiffer) => {
                "it names other sites than this one; each site has to name all others"
            }
            Some(Obstacle::Replaced) => {
                "two clusters were met under its name; once the earlier one is gone for good, restart the nodes here"
            }
            _ => "",
        };
        if std::mem::replace(&mut self.logged, obstacle) != obstacle && !why.is_empty() {
            let site = self.site.name();
            tracing::warn!(site, "tombstones are kept for another site: {why}");
        }
    }
}
