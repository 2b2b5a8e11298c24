//! Reads all pages of a listing for a command. In a large cluster that takes hours, in which nodes restart.

use std::io::IsTerminal as _;

use annulus_client::{Client, ClientError, Cursor, Key, KeyPage, ListOptions};
use futures::stream::{self, Stream};

use crate::output::say;
use crate::waiting::insist;

/// Streams the keys of a listing, page by page. The first error ends the stream.
///
/// Pages are asked for again while their failures may pass; but not the first, for which the address may be mistyped.
pub(crate) fn all<'a>(
    client: &'a Client,
    options: &'a ListOptions,
) -> impl Stream<Item = Result<Vec<Key>, ClientError>> + 'a {
    stream::try_unfold(Some(None), move |at: Option<Option<Cursor>>| async move {
        let page = match &at {
            None => return Ok(None),
            Some(None) => client.list(None, options).await?,
            Some(Some(after)) => insist(|| client.list(Some(after), options)).await?,
        };
        tell_progress(&page);
        Ok(Some((page.keys, page.next.map(Some))))
    })
}

/// Tells a person at a terminal how far the search is, if a page has nothing else to show. Such a page takes a second.
fn tell_progress(page: &KeyPage) {
    if let Some(share) = page.next.as_ref().and_then(Cursor::share)
        && page.keys.is_empty()
        && std::io::stderr().is_terminal()
    {
        say!("{:.1} % searched", share * 100.0);
    }
}
