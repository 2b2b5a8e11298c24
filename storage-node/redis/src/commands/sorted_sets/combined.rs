//! Unions, intersections and differences of sorted sets and sets.

use std::collections::BTreeMap;

use annulus_proto::model::Key;
use bytes::Bytes;

use super::ranges::Scored;
use super::{put_scored, reply, score};
use crate::arguments::{Arguments, read_keys};
use crate::call::Call;
use crate::commands::sets::{Combined, counted_keys};
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::store::{Kind, Store, at_once};

type Scores = BTreeMap<Bytes, f64>;

/// How the scores of one member in several sets are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Aggregate {
    Sum,
    Least,
    Most,
}

impl Aggregate {
    fn of(self, one: f64, other: f64) -> f64 {
        let score = match self {
            Self::Sum => one + other,
            Self::Least => one.min(other),
            Self::Most => one.max(other),
        };
        // The sum of infinity and minus infinity is NaN, which counts as 0.
        if score.is_nan() { 0.0 } else { score }
    }
}

/// `numkeys key [key ...] [WEIGHTS weight [weight ...]] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]`.
struct Asked {
    keys: Vec<Key>,
    weights: Vec<f64>,
    aggregate: Aggregate,
    with_scores: bool,
}

impl Asked {
    /// Describes a command on these keys without options.
    fn new(keys: Vec<Key>) -> Self {
        Self {
            weights: vec![1.0; keys.len()],
            keys,
            aggregate: Aggregate::Sum,
            with_scores: false,
        }
    }

    fn read(words: &Arguments, at: usize, combined: Combined) -> Result<Self, Failure> {
        let count = words.integer(at)?;
        let count = usize::try_from(count).ok().filter(|count| *count > 0);
        let count = count.ok_or_else(|| {
            let command = words.name();
            Failure::new(&format!(
                "at least 1 input key is needed for '{command}' command"
            ))
        })?;
        let keys = words.rest(at + 1).get(..count).ok_or(Failure::SYNTAX)?;
        let mut asked = Self::new(read_keys(keys)?);
        let mut options = words.options(at + 1 + count);
        while !options.is_over() {
            if options.take("WITHSCORES") {
                asked.with_scores = true;
            } else if combined != Combined::Difference && options.take("WEIGHTS") {
                for weight in &mut asked.weights {
                    let given = numbers::float(&options.value()?);
                    *weight = given.ok_or(Failure::known("ERR weight value is not a float"))?;
                }
            } else if combined != Combined::Difference && options.take("AGGREGATE") {
                asked.aggregate = match &options.value()?.to_ascii_uppercase()[..] {
                    b"SUM" => Aggregate::Sum,
                    b"MIN" => Aggregate::Least,
                    b"MAX" => Aggregate::Most,
                    _ => return Err(Failure::SYNTAX),
                };
            } else {
                return Err(Failure::SYNTAX);
            }
        }
        Ok(asked)
    }
}

/// Reads the members and scores of a sorted set, or of a set, where each score is 1.
async fn read(store: &Store, key: &Key) -> Result<Scores, Failure> {
    let Some(found) = store.head(key).await? else {
        return Ok(Scores::new());
    };
    let is_set = found.kind == Kind::Set;
    let kind = if is_set { Kind::Set } else { Kind::SortedSet };
    let members = store.all(key, kind).await?.into_iter();
    let scored = members.map(|member| {
        let score = if is_set {
            1.0
        } else {
            score(&member.value.to_bytes())
        };
        (member.name, score)
    });
    Ok(scored.collect())
}

fn combine(combined: Combined, asked: &Asked, sets: Vec<Scores>) -> Scores {
    let weighted = |(at, set): (usize, Scores)| -> Scores {
        let weigh = |(name, score): (Bytes, f64)| {
            // Adding 0 turns -0 into 0, which would otherwise be sorted after it.
            let score = score * asked.weights[at] + 0.0;
            (name, if score.is_nan() { 0.0 } else { score })
        };
        set.into_iter().map(weigh).collect()
    };
    let mut sets = sets.into_iter().enumerate().map(weighted);
    let mut all = sets.next().unwrap_or_default();
    for set in sets {
        match combined {
            Combined::Difference => {
                for name in set.keys() {
                    all.remove(name);
                }
            }
            Combined::Intersection => all.retain(|name, score| {
                let other = set.get(name);
                *score = other.map_or(0.0, |other| asked.aggregate.of(*score, *other));
                other.is_some()
            }),
            Combined::Union => {
                for (name, other) in set {
                    let sum = |score: &mut f64| *score = asked.aggregate.of(*score, other);
                    all.entry(name).and_modify(sum).or_insert(other);
                }
            }
        }
    }
    all
}

async fn combine_keys(call: &Call, combined: Combined, asked: &Asked) -> Result<Scores, Failure> {
    let reads = asked.keys.iter().map(|key| read(&call.store, key));
    let sets = at_once(reads).await?;
    Ok(combine(combined, asked, sets))
}

/// `ZUNION|ZINTER|ZDIFF numkeys key [key ...] …`.
pub(crate) async fn show(call: &Call, combined: Combined) -> Answered {
    let asked = Asked::read(&call.words, 1, combined)?;
    let found = combine_keys(call, combined, &asked).await?.into_iter();
    let found = found.map(|(name, score)| Scored {
        score,
        name,
        version: 0,
    });
    let mut found: Vec<Scored> = found.collect();
    // The sort is stable: members with equal scores stay ordered by name.
    found.sort_by(|one, other| one.score.total_cmp(&other.score));
    Ok(reply(found, asked.with_scores))
}

/// `ZUNIONSTORE|ZINTERSTORE|ZDIFFSTORE destination numkeys key [key ...] …`.
pub(crate) async fn keep(call: &Call, combined: Combined) -> Answered {
    let asked = Asked::read(&call.words, 2, combined)?;
    if asked.with_scores {
        return Err(Failure::SYNTAX);
    }
    let make = || async {
        let found = combine_keys(call, combined, &asked).await?;
        Ok(found.into_iter().map(put_scored).collect())
    };
    let place = (&call.words.key(1)?, Kind::SortedSet);
    let count = call.store.replace(place, &asked.keys, make).await?;
    Ok(Reply::count(count))
}

pub(crate) async fn zintercard(call: &Call) -> Answered {
    let (keys, limit) = counted_keys(&call.words)?;
    let asked = Asked::new(keys);
    let common = combine_keys(call, Combined::Intersection, &asked).await?;
    Ok(Reply::count(common.len().min(limit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_combined_with_their_scores() {
        let sets = || {
            let set = |members: &[(&'static str, f64)]| {
                let members = members
                    .iter()
                    .map(|(name, score)| (Bytes::from(*name), *score));
                members.collect::<Scores>()
            };
            vec![
                set(&[("a", 1.0), ("b", 2.0)]),
                set(&[("b", 3.0), ("c", 4.0)]),
            ]
        };
        for (combined, options, expected) in [
            (Combined::Union, "", "a1 b5 c4"),
            (Combined::Union, "weights 2 3", "a2 b13 c12"),
            (Combined::Intersection, "aggregate max", "b3"),
            (Combined::Intersection, "aggregate min", "b2"),
            (Combined::Difference, "", "a1"),
        ] {
            let words = format!("2 x y {options}");
            let words = words.split_whitespace().map(|word| word.to_owned().into());
            let asked = Asked::read(&Arguments::new(words.collect()), 0, combined).unwrap();
            let found = combine(combined, &asked, sets()).into_iter();
            let found: Vec<String> = found
                .map(|(name, score)| format!("{}{score}", String::from_utf8_lossy(&name)))
                .collect();
            assert_eq!(found.join(" "), expected, "{combined:?} {options}");
        }
    }

    /// With one pass for each key, this would take 2 × 10¹¹ steps, and the run of the tests would time out.
    #[test]
    fn a_difference_does_not_pass_its_first_set_once_for_each_key() {
        let mut sets = vec![Scores::new(); 2_000_000];
        sets[0].extend((0..100_000).map(|at| (Bytes::from(format!("{at:05}")), 1.0)));
        let asked = Asked {
            keys: Vec::new(),
            weights: vec![1.0; sets.len()],
            aggregate: Aggregate::Sum,
            with_scores: false,
        };
        assert_eq!(combine(Combined::Difference, &asked, sets).len(), 100_000);
    }
}
