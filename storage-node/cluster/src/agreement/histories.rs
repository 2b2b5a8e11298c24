//! Records in the document which other sites and backups a keyspace has keys of.

use std::sync::Arc;

use annulus_proto::model::RequestError;
use annulus_replica::keyspace::Keyspace;
use annulus_replica::keyspace::change::Change;
use annulus_replica::keyspace::history::History;

use super::Agreement;
use crate::site_notes::can_be_shared;

impl Agreement {
    /// Adds news to the histories of keyspaces. It is decided when this succeeds; what is known already costs nothing.
    pub async fn extend_histories(
        &self,
        news: Vec<(Arc<Keyspace>, History)>,
    ) -> Result<(), RequestError> {
        let is_news = |(keyspace, news): &(Arc<Keyspace>, History)| {
            let present = self.keyspaces().get(&keyspace.name);
            present.is_ok_and(|present| History::clone(&present.history).join(news))
        };
        let news = news.into_iter().filter(is_news);
        let news: Vec<_> = news.map(|(it, news)| (it.name.clone(), news)).collect();
        if news.is_empty() {
            return Ok(());
        }
        self.change(&Change::Histories(news), self.deadline(None))
            .await
    }

    /// Records that all keyspaces get keys from a backup of the cluster with this id.
    pub async fn note_restore(&self, cluster: String) -> Result<(), RequestError> {
        let news = History {
            restored_from: [cluster].into(),
            ..History::default()
        };
        let listed = self.list()?.0.into_iter();
        let all = listed.filter_map(|it| self.keyspaces().named(&it.name).ok());
        let shareable = all.filter(|it| can_be_shared(it));
        let news = shareable.map(|it| (it, news.clone())).collect();
        self.extend_histories(news).await
    }
}
