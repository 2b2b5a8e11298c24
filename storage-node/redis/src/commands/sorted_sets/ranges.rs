//! Ranges of a sorted set: by position, by score, or by name if all scores are equal. No I/O.

use std::ops::Bound;

use bytes::Bytes;

use crate::arguments::{Arguments, Options};
use crate::commands::strings::part;
use crate::failure::Failure;
use crate::numbers;

const SCORES_BY_NAME: Failure =
    Failure::known("ERR syntax error, WITHSCORES not supported in combination with BYLEX");

/// A member with its score.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Scored {
    pub(super) score: f64,
    pub(super) name: Bytes,
    /// Version of the member, to remove it only if it has not changed.
    pub(super) version: u64,
}

/// What the two bounds of a range are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Bounds {
    Places,
    Scores,
    Names,
}

/// Order in which a command goes through a sorted set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

/// First and last member of a range, by position, score or name.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum By {
    Place(i64, i64),
    Score(Bound<f64>, Bound<f64>),
    Name(Bound<Bytes>, Bound<Bytes>),
}

/// A range of a sorted set, as requested by a command.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Range {
    by: By,
    order: Order,
    /// Number of members to skip within the range, and the most to return. A negative number skips or returns all.
    limit: Option<(i64, i64)>,
    pub(super) with_scores: bool,
}

impl By {
    /// Parses the two bounds from position `at` on. In descending order, the highest score or name comes first.
    pub(super) fn read(
        words: &Arguments,
        at: usize,
        bounds: Bounds,
        order: Order,
    ) -> Result<Self, Failure> {
        let (least, most) = match order {
            Order::Ascending => (words.bytes(at), words.bytes(at + 1)),
            Order::Descending => (words.bytes(at + 1), words.bytes(at)),
        };
        match bounds {
            Bounds::Places => Ok(Self::Place(words.integer(at)?, words.integer(at + 1)?)),
            Bounds::Scores => Ok(Self::Score(score(&least)?, score(&most)?)),
            Bounds::Names => Self::read_names(&least, &most),
        }
    }

    fn read_names(least: &Bytes, most: &Bytes) -> Result<Self, Failure> {
        let bound = |text: &Bytes| match &text[..] {
            b"-" | b"+" => Ok(Bound::Unbounded),
            _ => name(text),
        };
        let range = Self::Name(bound(least)?, bound(most)?);
        let is_empty = least == "+" || most == "-";
        Ok(if is_empty { Self::nothing() } else { range })
    }

    fn nothing() -> Self {
        let no_name = || Bound::Excluded(Bytes::new());
        Self::Name(no_name(), no_name())
    }

    /// Returns the positions of the range's members in a sorted set.
    pub(super) fn places(&self, set: &[Scored]) -> std::ops::Range<usize> {
        let (first, end) = match self {
            Self::Place(first, last) => {
                return part(*first, *last, set.len()).unwrap_or(0..0);
            }
            Self::Score(least, most) => (
                set.partition_point(|it| !is_above(it.score, *least)),
                set.partition_point(|it| is_below(it.score, *most)),
            ),
            Self::Name(least, most) => (
                set.partition_point(|it| !is_above(&it.name, least.as_ref())),
                set.partition_point(|it| is_below(&it.name, most.as_ref())),
            ),
        };
        first..end.max(first)
    }
}

fn is_above<T: PartialOrd + Copy>(it: T, least: Bound<T>) -> bool {
    match least {
        Bound::Included(least) => it >= least,
        Bound::Excluded(least) => it > least,
        Bound::Unbounded => true,
    }
}

fn is_below<T: PartialOrd + Copy>(it: T, most: Bound<T>) -> bool {
    match most {
        Bound::Included(most) => it <= most,
        Bound::Excluded(most) => it < most,
        Bound::Unbounded => true,
    }
}

/// Parses a limit for scores: `5`, or `(5` to exclude 5 itself.
fn score(text: &[u8]) -> Result<Bound<f64>, Failure> {
    let parse = |text| numbers::bound(text).ok_or(Failure::known("ERR min or max is not a float"));
    match text {
        [b'(', text @ ..] => parse(text).map(Bound::Excluded),
        _ => parse(text).map(Bound::Included),
    }
}

/// Parses a limit for names: `[a`, or `(a` to exclude `a` itself.
fn name(text: &Bytes) -> Result<Bound<Bytes>, Failure> {
    match text.first() {
        Some(b'[') => Ok(Bound::Included(text.slice(1..))),
        Some(b'(') => Ok(Bound::Excluded(text.slice(1..))),
        _ => Err(Failure::known("ERR min or max not valid string range item")),
    }
}

impl Range {
    /// Returns the range's members from a sorted set.
    pub(super) fn take(&self, mut set: Vec<Scored>) -> Vec<Scored> {
        if self.order == Order::Descending && matches!(self.by, By::Place(..)) {
            // Positions count from the highest score on.
            set.reverse();
        }
        let places = self.by.places(&set);
        let mut found: Vec<Scored> = set.drain(places).collect();
        if self.order == Order::Descending && !matches!(self.by, By::Place(..)) {
            found.reverse();
        }
        let Some((passed, taken)) = self.limit else {
            return found;
        };
        // A negative number skips all members.
        let passed = usize::try_from(passed).unwrap_or(usize::MAX);
        let taken = usize::try_from(taken).unwrap_or(usize::MAX);
        found.into_iter().skip(passed).take(taken).collect()
    }

    /// Parses `ZRANGE … start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]`, with `start` at `at`.
    pub(super) fn read(words: &Arguments, at: usize) -> Result<Self, Failure> {
        let mut options = words.options(at + 2);
        let (mut by_score, mut by_name) = (false, false);
        let (mut order, mut limit, mut with_scores) = (Order::Ascending, None, false);
        while !options.is_over() {
            if options.take("BYSCORE") {
                by_score = true;
            } else if options.take("BYLEX") {
                by_name = true;
            } else if options.take("REV") {
                order = Order::Descending;
            } else {
                read_end(&mut options, &mut limit, &mut with_scores)?;
            }
        }
        let bounds = match (by_score, by_name) {
            (true, true) => return Err(Failure::SYNTAX),
            (true, false) => Bounds::Scores,
            (false, true) if with_scores => return Err(SCORES_BY_NAME),
            (false, true) => Bounds::Names,
            (false, false) if limit.is_some_and(|(_, most)| most != -1) => {
                return Err(Failure::known(
                    "ERR syntax error, LIMIT is only supported in combination with either BYSCORE \
                     or BYLEX",
                ));
            }
            (false, false) => Bounds::Places,
        };
        Ok(Self {
            by: By::read(words, at, bounds, order)?,
            order,
            // With positions, Redis ignores a limit that returns all.
            limit: limit.filter(|_| by_score || by_name),
            with_scores,
        })
    }

    /// Parses the options of older commands, whose kind of range is in their name: `[WITHSCORES] [LIMIT offset count]`
    /// after the key and the two bounds.
    pub(super) fn read_older(
        words: &Arguments,
        bounds: Bounds,
        order: Order,
    ) -> Result<Self, Failure> {
        let by = By::read(words, 2, bounds, order)?;
        let (mut options, mut limit, mut with_scores) = (words.options(4), None, false);
        while !options.is_over() {
            read_end(&mut options, &mut limit, &mut with_scores)?;
        }
        if bounds == Bounds::Places && limit.is_some() {
            return Err(Failure::SYNTAX);
        }
        if bounds == Bounds::Names && with_scores {
            return Err(SCORES_BY_NAME);
        }
        Ok(Self {
            by,
            order,
            limit,
            with_scores,
        })
    }
}

fn read_end(
    options: &mut Options<'_>,
    limit: &mut Option<(i64, i64)>,
    with_scores: &mut bool,
) -> Result<(), Failure> {
    if options.take("WITHSCORES") {
        *with_scores = true;
    } else if options.take("LIMIT") {
        *limit = Some((options.integer()?, options.integer()?));
    } else {
        return Err(Failure::SYNTAX);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(members: &[(&'static str, f64)]) -> Vec<Scored> {
        let members = members.iter().map(|(name, score)| Scored {
            score: *score,
            name: Bytes::from(*name),
            version: 0,
        });
        members.collect()
    }

    fn range(words: &'static str, set: Vec<Scored>) -> String {
        let words = words.split(' ').map(Bytes::from).collect();
        let range = Range::read(&Arguments::new(words), 0).unwrap();
        let found = range.take(set);
        let names = found.iter().map(|it| String::from_utf8_lossy(&it.name));
        names.collect()
    }

    #[test]
    fn parts_are_chosen_by_place_score_or_name() {
        let scored = || set(&[("a", 1.0), ("b", 2.0), ("c", 2.0), ("d", 3.0)]);
        for (words, expected) in [
            ("0 -1", "abcd"),
            ("0 1 rev", "dc"),
            ("-2 -1", "cd"),
            ("3 1", ""),
            ("2 +inf byscore", "bcd"),
            ("(1 (3 byscore", "bc"),
            ("3 2 byscore rev", "dcb"),
            ("-inf +inf byscore limit 1 2", "bc"),
            ("-inf +inf byscore limit -1 2", ""),
            ("+inf -inf byscore", ""),
        ] {
            assert_eq!(range(words, scored()), expected, "{words}");
        }
        let alike = || set(&[("a", 0.0), ("b", 0.0), ("c", 0.0)]);
        for (words, expected) in [
            ("- + bylex", "abc"),
            ("[b + bylex", "bc"),
            ("- (c bylex", "ab"),
            ("+ [b bylex rev", "cb"),
            ("+ - bylex", ""),
        ] {
            assert_eq!(range(words, alike()), expected, "{words}");
        }
    }

    #[test]
    fn an_older_command_by_names_gives_no_scores() {
        let words = "zrangebylex k - + withscores".split(' ').map(Bytes::from);
        let words = Arguments::new(words.collect());
        assert!(Range::read_older(&words, Bounds::Names, Order::Ascending).is_err());
    }

    #[test]
    fn options_that_do_not_go_together_are_refused() {
        for words in [
            "0 1 limit 0 1",
            "a b bylex",
            "+ b bylex",
            "x 1 byscore",
            "- + bylex withscores",
            "0 1 byscore bylex",
            "0 1 other",
        ] {
            let read = words.split(' ').map(Bytes::from).collect();
            assert!(Range::read(&Arguments::new(read), 0).is_err(), "{words}");
        }
    }
}
