//! Reads a range of clients' records in order, a page at a time.

use std::collections::VecDeque;

use super::engine::{Engine, EngineError, Entry, KeyRange, ScanLimit, Space};

/// Limits for one page. It is read in vain as far as the cursor is dropped before its end.
const PAGE: ScanLimit = ScanLimit {
    entries: 1000,
    bytes: 512 * 1024,
};

/// A position in a range of keys. It is no snapshot: each page shows the moment at which it was read.
pub(crate) struct Cursor<'a> {
    engine: &'a dyn Engine,
    space: Space,
    page: VecDeque<Entry>,
    /// The range after the page; `None`: it is empty.
    rest: Option<KeyRange>,
}

impl<'a> Cursor<'a> {
    /// Creates a cursor at the start of a range of [`Space::Data`].
    pub(crate) fn new(engine: &'a dyn Engine, range: KeyRange) -> Self {
        Self::over(engine, Space::Data, range)
    }

    /// Creates a cursor at the start of a range.
    pub(crate) fn over(engine: &'a dyn Engine, space: Space, range: KeyRange) -> Self {
        Self {
            engine,
            space,
            page: VecDeque::new(),
            rest: Some(range),
        }
    }

    /// Takes the next entry, unless its key is `end` or later. May read the disk.
    pub(crate) fn next_before(&mut self, end: Option<&[u8]>) -> Result<Option<Entry>, EngineError> {
        if self.page.is_empty()
            && let Some(rest) = &self.rest
        {
            self.page = self.engine.scan(self.space, rest, PAGE)?.into();
            self.rest = self.page.back().map(|last| rest.after(&last.key));
        }
        let is_before = |next: &mut Entry| end.is_none_or(|end| *next.key < *end);
        Ok(self.page.pop_front_if(is_before))
    }
}
