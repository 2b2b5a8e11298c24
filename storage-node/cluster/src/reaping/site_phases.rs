//! Decides what the answers of other sites permit, and when: pure.
//!
//! A tombstone of a shared keyspace needs the word of every site. The pause between the phases is the longest that any
//! site asks for, since each has its own limit on the duration of requests.

use std::time::Duration;

use annulus_proto::peer::v1::KnownSites;
use annulus_replica::mistake::{self, Mistake};

use crate::site_notes::Obstacle;
use crate::sites::SiteAnswer;

/// Returns whether all other sites have confirmed the tombstone at this place, or the first obstacle.
pub(super) fn verdict(
    place: usize,
    answers: &[Result<SiteAnswer, Obstacle>],
) -> Result<(), Obstacle> {
    if answers.is_empty() {
        return Err(Obstacle::Away);
    }
    let counts =
        |answer: &&Result<_, _>| answer.is_ok() || !mistake::is_made(Mistake::AwaySiteLeftOut);
    let mut answers = answers.iter().filter(counts);
    answers.try_for_each(|answer| verdict_of(place, answer))
}

/// Returns one site's verdict on the tombstone at this place.
pub(super) fn verdict_of(
    place: usize,
    answer: &Result<SiteAnswer, Obstacle>,
) -> Result<(), Obstacle> {
    let verdicts = &answer.as_ref().map_err(|obstacle| *obstacle)?.verdicts;
    *verdicts.get(place).unwrap_or(&Err(Obstacle::NotReady))
}

/// Returns the pause between the phases. `own`: the one that this site needs.
pub(super) fn pause(own: Duration, answers: &[Result<SiteAnswer, Obstacle>]) -> Duration {
    if mistake::is_made(Mistake::NoPauseBetweenSites) {
        return Duration::ZERO;
    }
    let pauses = answers.iter().flatten().map(|answer| answer.pause);
    pauses.fold(own, Duration::max)
}

/// Checks that another node of this ring knows no site or cluster that this node does not.
pub(super) fn same_sites(own: &KnownSites, theirs: Option<&KnownSites>) -> Result<(), Obstacle> {
    let theirs = theirs.ok_or(Obstacle::TooOld)?;
    let is_known = |cluster| own.cluster_ids.contains(cluster);
    if theirs.fingerprint != own.fingerprint {
        Err(Obstacle::ListsDiffer)
    } else if theirs.cluster_ids.iter().all(is_known) {
        Ok(())
    } else {
        Err(Obstacle::Replaced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_the_ring_may_know_less_but_nothing_else() {
        let known = |fingerprint, clusters: &[&str]| KnownSites {
            fingerprint,
            cluster_ids: clusters.iter().map(|it| (*it).to_owned()).collect(),
            ..KnownSites::default()
        };
        let own = known(1, &["a"]);
        for (theirs, expected) in [
            (Some(known(1, &["a"])), Ok(())),
            (Some(known(1, &[])), Ok(())),
            (Some(known(1, &["a", "b"])), Err(Obstacle::Replaced)),
            (Some(known(3, &["a"])), Err(Obstacle::ListsDiffer)),
            (None, Err(Obstacle::TooOld)),
        ] {
            assert_eq!(same_sites(&own, theirs.as_ref()), expected, "{theirs:?}");
        }
    }

    #[test]
    fn a_tombstone_needs_the_word_of_every_site() {
        let says = |verdicts: &[Result<(), Obstacle>]| SiteAnswer {
            verdicts: verdicts.to_vec(),
            ..SiteAnswer::default()
        };
        let differs = Err(Obstacle::Differs);
        let answers = [says(&[Ok(()), Ok(()), Ok(())]), says(&[Ok(()), differs])].map(Ok);
        let verdicts = [0, 1, 2].map(|place| verdict(place, &answers));
        assert_eq!(verdicts, [Ok(()), differs, Err(Obstacle::NotReady)]);
        let one_away = [Ok(says(&[Ok(())])), Err(Obstacle::Away)];
        assert_eq!(verdict(0, &one_away), Err(Obstacle::Away));
        assert_eq!(verdict(0, &[]), Err(Obstacle::Away));
    }
}
