//! Keeps the ends of lists in memory: where to add elements, and where the first existing ones are. Pure.
//!
//! A list that is used as a queue has tombstones at its ends until they are removed. To avoid reading them again and
//! again, a scan remembers the first element that still exists, and later scans start there.

use annulus_causality::Cut;
use bytes::Bytes;

use super::memo::{EndsFact, Fact, Memo};
use super::recent::Recent;
use crate::storage::key_encoding::Member;
use crate::types::{Span, id_of};

/// One end of a list.
#[derive(Debug, Default)]
struct Edge {
    /// The outermost element that may exist; everything beyond it is deleted. `None`: not known.
    first: Option<Member>,
    /// Number of the last scan that started at this end.
    scans: u64,
    /// The outermost element that was added while scans ran: those with numbers above `since`.
    came: Option<Member>,
    since: u64,
    /// Whether the next scan sets `came` and `since` anew, because the result of one of these scans was taken.
    is_settled: bool,
    /// Number that changes with each element that comes beyond `first`.
    pushes: u64,
}

/// Holds the positions and the ends of one list.
#[derive(Debug, Default)]
pub(super) struct List {
    /// The outermost positions in the list; `None`: not measured yet.
    span: Option<Span>,
    /// The left and the right end.
    edges: [Edge; 2],
    /// The cut under which the ends were found.
    cut: Cut,
    /// Number of writes of elements since the list is known. It shows how many tombstones there may be.
    writes: u64,
}

/// The remembered lists of one vnode, by their stored keys.
#[derive(Debug, Default)]
pub(super) struct Lists {
    pub(super) known: Recent<List>,
    /// Number that grows with every use of a list and every element that comes.
    used: u64,
}

/// A scan that starts at an end of a list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EdgeScan {
    number: u64,
    /// The element to start from; everything beyond it is deleted.
    pub(super) first: Option<Member>,
}

impl Lists {
    /// Returns the outermost positions in a list; `None`: they must be measured first.
    pub(super) fn span(&mut self, list: &Bytes) -> Option<Span> {
        self.of(list).span
    }

    /// Sets the outermost records of a list, tombstones included.
    pub(super) fn measured<'a>(
        &mut self,
        list: &Bytes,
        ends: impl IntoIterator<Item = &'a Member>,
    ) {
        let ends = ends.into_iter();
        let span = ends.fold(Span::EMPTY, |span, end| span.and(&id_of(end)));
        self.of(list).span.get_or_insert(span);
    }

    /// Notes that the record of an element is being written.
    pub(super) fn writes(&mut self, list: &Bytes, element: &Member) {
        if let Some(list) = self.known.get_mut(list) {
            list.span = list.span.map(|span| span.and(&id_of(element)));
            list.writes += 1;
        }
    }

    /// Returns the ends of all lists, for the next start.
    pub(super) fn memos(&self) -> impl Iterator<Item = Memo> {
        self.known.iter().map(|(key, list)| {
            let first = |edge: &Edge| edge.first.as_ref().map_or_default(Member::to_bytes);
            let [left, right] = list.edges.each_ref().map(first);
            let ends = Fact::Ends(EndsFact { left, right });
            Memo::new(key, &list.cut, list.writes, ends)
        })
    }

    /// Takes one of [`Self::memos`] back.
    pub(super) fn recall(&mut self, list: &Bytes, ends: EndsFact, cut: Cut, writes: u64) {
        let list = self.of(list);
        (list.cut, list.writes) = (cut, writes);
        for (edge, first) in list.edges.iter_mut().zip([ends.left, ends.right]) {
            edge.first = Member::new(first).ok();
        }
    }

    /// Returns a number that changes whenever an element is pushed to this end of a list.
    pub(super) fn pushes(&mut self, list: &Bytes, is_back: bool) -> u64 {
        self.of(list).edges[usize::from(is_back)].pushes
    }

    /// Notes that an element was written and can be read.
    pub(super) fn came(&mut self, list: &Bytes, element: &Member) {
        self.used += 1;
        let Some(list) = self.known.get_mut(list) else {
            return;
        };
        for (edge, is_back) in list.edges.iter_mut().zip([false, true]) {
            let passes = |other: &Member| is_beyond(element, other, is_back);
            if edge.first.as_ref().is_none_or(passes) {
                edge.pushes = self.used;
                if let Some(first) = &mut edge.first {
                    *first = element.detached();
                }
            }
            if edge.came.as_ref().is_none_or(passes) {
                edge.came = Some(element.detached());
            }
        }
    }

    /// Notes the cut of the next scan, and forgets the ends if they were found under one that deleted more. A reader that
    /// has missed a later expiry takes all elements for deleted.
    pub(super) fn reads_under(&mut self, list: &Bytes, cut: &Cut) {
        let list = self.of(list);
        list.cut.join(cut);
        if list.cut != *cut {
            list.cut.clone_from(cut);
            for edge in &mut list.edges {
                (edge.first, edge.since) = (None, edge.scans);
            }
        }
    }

    /// Begins a scan from an end of the list.
    pub(super) fn begin(&mut self, list: &Bytes, is_back: bool) -> EdgeScan {
        let edge = &mut self.of(list).edges[usize::from(is_back)];
        if edge.is_settled {
            (edge.came, edge.since, edge.is_settled) = (None, edge.scans, false);
        }
        edge.scans += 1;
        EdgeScan {
            number: edge.scans,
            first: edge.first.clone(),
        }
    }

    /// Notes that a scan found nothing beyond this element. Of many scans at a time, one after the other is taken; the
    /// others are ignored, because it is not known any more what came during them.
    pub(super) fn found(&mut self, list: &Bytes, is_back: bool, scan: &EdgeScan, first: &Member) {
        let edge = &mut self.of(list).edges[usize::from(is_back)];
        if scan.number > edge.since {
            edge.is_settled = true;
            let came = edge.came.as_ref();
            let came = came.filter(|came| is_beyond(came, first, is_back));
            edge.first = Some(came.unwrap_or(first).clone());
        }
    }

    fn of(&mut self, list: &Bytes) -> &mut List {
        self.used += 1;
        let used = self.used;
        self.known.touch(list, || {
            let mut list = List::default();
            // It may have been known before, with smaller numbers.
            for edge in &mut list.edges {
                (edge.pushes, edge.scans, edge.since) = (used, used, used);
            }
            list
        })
    }
}

/// Returns whether one element lies further out than another.
fn is_beyond(one: &Member, other: &Member, is_back: bool) -> bool {
    if is_back { one > other } else { one < other }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn element(number: u8) -> Member {
        Member::new(vec![4, number]).unwrap()
    }

    #[test]
    fn what_is_gone_is_passed_over_until_something_comes_there() {
        let (mut lists, list) = (Lists::default(), Bytes::from("list"));
        let scan = lists.begin(&list, false);
        assert_eq!(scan.first, None);
        lists.found(&list, false, &scan, &element(5));
        assert_eq!(lists.begin(&list, false).first, Some(element(5)));
        assert_eq!(lists.begin(&list, true).first, None);
        lists.came(&list, &element(9));
        lists.came(&list, &element(3));
        assert_eq!(lists.begin(&list, false).first, Some(element(3)));
    }

    #[test]
    fn an_end_does_not_keep_the_message_of_its_element_in_memory() {
        let (mut lists, list) = (Lists::default(), Bytes::from("list"));
        let scan = lists.begin(&list, false);
        lists.found(&list, false, &scan, &element(5));
        let message = Bytes::from(vec![4_u8; 1 << 20]);
        lists.came(&list, &Member::new(message.slice(..2)).unwrap());
        assert!(message.is_unique());
        assert_eq!(lists.begin(&list, false).first, Some(element(4)));
    }

    #[test]
    fn what_only_seemed_to_have_expired_is_not_passed_over() {
        let (mut lists, list) = (Lists::default(), Bytes::from("list"));
        lists.reads_under(&list, &Cut::until_ms(1));
        let [early, late] = [(); 2].map(|()| lists.begin(&list, false));
        lists.found(&list, false, &early, &element(5));
        lists.reads_under(&list, &Cut::default());
        lists.found(&list, false, &late, &element(5));
        assert_eq!(lists.begin(&list, false).first, None);
    }

    #[test]
    fn what_comes_during_a_scan_is_not_passed_over() {
        let (mut lists, list) = (Lists::default(), Bytes::from("list"));
        for is_back in [false, true] {
            let scan = lists.begin(&list, is_back);
            for number in [2, 9] {
                lists.came(&list, &element(number));
            }
            lists.found(&list, is_back, &scan, &element(5));
            let outermost = element(if is_back { 9 } else { 2 });
            assert_eq!(lists.begin(&list, is_back).first, Some(outermost));
            // A second result of the same time is ignored.
            lists.found(&list, is_back, &scan, &element(7));
            assert_ne!(lists.begin(&list, is_back).first, Some(element(7)));
        }
    }

    #[test]
    fn a_crowd_of_scans_does_not_keep_a_list_from_being_known() {
        let (mut lists, list) = (Lists::default(), Bytes::from("list"));
        let mut scans: Vec<EdgeScan> = (0..9).map(|_| lists.begin(&list, false)).collect();
        for number in 1..100 {
            // Another scan begins before the oldest one ends.
            scans.push(lists.begin(&list, false));
            let oldest = scans.remove(0);
            lists.found(&list, false, &oldest, &element(number));
        }
        let first = lists.begin(&list, false).first.unwrap();
        assert!(first >= element(80), "{first:?}");
    }
}
