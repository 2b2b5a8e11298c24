//! Selects the format in which a placement is written: the latest one that all its readers know.
//!
//! The nodes of a ring may run two versions, for as long as an upgrade takes. One that can't read its placement refuses
//! it, and with it every request that is made under it: the ring would fall in two.

use super::Placement;
use crate::document::PlacementDocument;
use crate::fingerprint::FINGERPRINT_FORMAT;

impl Placement {
    /// Returns the version of the format that the placement is written in, from 1. It says what the fingerprint covers.
    pub fn format(&self) -> u32 {
        self.document.format
    }

    /// Returns the same placement in the latest format that this program can write and all readers can read.
    ///
    /// `reads` has one entry for each reader: the latest format that it can read, with 0 for the first format, and
    /// `None` for a node that does not answer. Such a node can read the placement's present format, which it was given
    /// before.
    ///
    /// Use it only for the placement of a new epoch, because another format has another fingerprint.
    #[must_use]
    pub fn readable_by(&self, reads: impl IntoIterator<Item = Option<u32>>) -> Self {
        let document = PlacementDocument {
            format: common(FINGERPRINT_FORMAT, self.format(), reads),
            fingerprint: None,
            ..PlacementDocument::from(self)
        };
        Self::try_from(document).expect("it is valid, and its format is none of a later program")
    }
}

/// Returns the latest format that this program writes and all readers know. A reader that gave no answer (`None`) knows
/// the present one.
fn common(written: u32, present: u32, reads: impl IntoIterator<Item = Option<u32>>) -> u32 {
    let reads = reads.into_iter();
    let reads = reads.map(|reads| reads.map_or(present, |latest| latest.max(1)));
    reads.fold(written, u32::min)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::placement::PlacementError;
    use crate::placement::tests::{document, placement};

    #[test]
    fn the_format_is_the_latest_that_all_read() {
        assert_eq!(common(3, 1, [Some(3), Some(4)]), 3, "this program's latest");
        assert_eq!(
            common(3, 3, [Some(3), Some(2), Some(4)]),
            2,
            "one is set back"
        );
        assert_eq!(common(3, 2, [Some(3), Some(0)]), 1, "one knows no formats");
        assert_eq!(common(3, 2, [Some(3), None]), 2, "one does not answer");
        assert_eq!(common(1, 1, [Some(2); 3]), 1, "all nodes are newer");
    }

    #[test]
    fn a_placement_stays_the_same_whatever_it_is_written_in() {
        let written = placement().readable_by([Some(7), None]);
        assert_eq!(written, placement());
        assert_eq!(written.format(), FINGERPRINT_FORMAT);
    }

    #[test]
    fn a_later_format_is_refused_by_that_name_and_documents_without_one_have_the_first() {
        let mut later = document();
        later.format = FINGERPRINT_FORMAT + 1;
        let refused = Placement::try_from(later).unwrap_err();
        assert_eq!(refused, PlacementError::Format(FINGERPRINT_FORMAT + 1));
        assert!(refused.to_string().contains("newer program"), "{refused}");

        let text = serde_json::to_string(&PlacementDocument::from(&placement())).unwrap();
        let without = text.replace("\"format\":1,", "");
        assert_ne!(without, text);
        let with_more = without.replacen('{', "{\"later\":[1],", 1);
        let read: PlacementDocument = serde_json::from_str(&with_more).unwrap();
        assert_eq!(Placement::try_from(read).unwrap(), placement());
    }
}
