//! Streams of changes to the document. A slow reader gets the current state when it is ready.

use std::sync::Arc;
use std::time::Duration;

use futures::{Stream, stream};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::sleep;

use super::{Edition, Overview};
use annulus_edge::phase::Phase;

/// Shortest interval between two messages on a stream.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Message on a stream of changes.
#[derive(Debug)]
pub(crate) enum News {
    /// The whole document: it is the first message, or the reader missed some changes.
    Whole(Arc<Edition>),
    /// The difference to the previous message.
    Change(Arc<Edition>),
}

/// One stream of changes to the document.
pub(super) struct Viewer {
    overview: Overview,
    phases: watch::Receiver<Phase>,
    /// Number of the edition that was sent last; 0 if there was none.
    seen: u64,
    _place: OwnedSemaphorePermit,
}

impl Viewer {
    pub(super) fn new(overview: Overview, place: OwnedSemaphorePermit) -> Self {
        Self {
            phases: overview.0.sources.phase.clone(),
            overview,
            seen: 0,
            _place: place,
        }
    }

    /// Returns the stream. It ends when the node drains, because the node would otherwise wait for it.
    pub(super) fn stream(self) -> impl Stream<Item = News> {
        stream::unfold(self, Self::next)
    }

    async fn next(mut self) -> Option<(News, Self)> {
        loop {
            if matches!(*self.phases.borrow_and_update(), Phase::Draining { .. }) {
                return None;
            }
            if self.seen > 0 {
                tokio::select! {
                    biased;
                    changed = self.phases.changed() => {
                        changed.ok()?;
                        continue;
                    }
                    () = sleep(LOOK_EVERY) => {}
                }
            }
            // A task of its own: the stream is not polled while its reader takes nothing, and would keep the lock.
            let overview = self.overview.clone();
            let edition = tokio::spawn(async move { overview.edition().await })
                .await
                .ok()?;
            let before = std::mem::replace(&mut self.seen, edition.number);
            if before == edition.number {
                continue;
            }
            let follows = before > 0 && before + 1 == edition.number;
            let news = if follows {
                News::Change(edition)
            } else {
                News::Whole(edition)
            };
            return Some((news, self));
        }
    }
}
