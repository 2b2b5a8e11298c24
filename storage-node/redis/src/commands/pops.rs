//! Pops from the first key that has elements: `LMPOP`, `ZMPOP`, and the blocking pops.

use annulus_proto::model::Key;

use super::{lists, sorted_sets};
use crate::arguments::{Arguments, read_keys};
use crate::call::Call;
use crate::failure::{Answered, Failure};
use crate::numbers;
use crate::reply::Reply;
use crate::shared_pops::Which;
use crate::store::{End, Kind, Store};

/// Where elements are popped from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Off {
    List(End),
    /// The members with the lowest scores, or with the highest ones.
    SortedSet(Which),
}

impl Off {
    pub(super) fn kind(self) -> Kind {
        match self {
            Self::List(_) => Kind::List,
            Self::SortedSet(_) => Kind::SortedSet,
        }
    }
}

/// A pop from the first of several keys that has elements.
#[derive(Debug, PartialEq)]
pub(super) struct Pop {
    pub(super) keys: Vec<Key>,
    pub(super) off: Off,
    /// Most elements to pop, returned as a list of their own; `None` for one element beside its key.
    pub(super) most: Option<usize>,
}

impl Pop {
    /// Parses `numkeys key [key ...] LEFT|RIGHT [COUNT count]` from position `at` on; for sorted sets `MIN|MAX` instead
    /// of `LEFT|RIGHT`.
    pub(super) fn read(words: &Arguments, at: usize, kind: Kind) -> Result<Self, Failure> {
        let positive =
            |word: &[u8], refusal| numbers::count(word).filter(|it| *it > 0).ok_or(refusal);
        let few = Failure::known("ERR numkeys should be greater than 0");
        let count = positive(&words.bytes(at), few)?;
        let keys = words.rest(at + 1).get(..count).ok_or(Failure::SYNTAX)?;
        let (keys, mut options) = (read_keys(keys)?, words.options(at + 1 + count));
        let off = if kind == Kind::SortedSet {
            let ends = [("MIN", Which::Lowest), ("MAX", Which::Highest)];
            options.take_one(&ends).map(Off::SortedSet)
        } else {
            options.take_one(&lists::ENDS).map(Off::List)
        };
        let off = off.ok_or(Failure::SYNTAX)?;
        let most = if options.take("COUNT") {
            let few = Failure::known("ERR count should be greater than 0");
            positive(&options.value()?, few)?
        } else {
            1
        };
        options.end()?;
        let most = Some(most);
        Ok(Self { keys, off, most })
    }

    /// Pops from one key; `None` if it has no elements.
    pub(super) async fn take(&self, store: &Store, key: &Key) -> Result<Option<Reply>, Failure> {
        let most = self.most.unwrap_or(1);
        let taken: Vec<Vec<Reply>> = match self.off {
            Off::List(end) => {
                let taken = lists::take(store, key, end, most).await?;
                let taken = taken.unwrap_or_default().into_iter();
                taken.map(|element| vec![Reply::Bytes(element)]).collect()
            }
            Off::SortedSet(which) => {
                let taken = sorted_sets::take(store, key, which, most).await?;
                let taken = taken.into_iter();
                taken
                    .map(|(name, score)| vec![Reply::Bytes(name), Reply::Float(score)])
                    .collect()
            }
        };
        Ok((!taken.is_empty()).then(|| self.tell(key, taken)))
    }

    fn tell(&self, key: &Key, taken: Vec<Vec<Reply>>) -> Reply {
        let mut told = vec![Reply::Bytes(key.to_bytes())];
        match (self.most, self.off) {
            (None, _) => told.extend(taken.into_iter().flatten()),
            (Some(_), Off::List(_)) => {
                told.push(Reply::List(taken.into_iter().flatten().collect()));
            }
            (Some(_), Off::SortedSet(_)) => {
                told.push(Reply::List(taken.into_iter().map(Reply::List).collect()));
            }
        }
        Reply::List(told)
    }
}

/// `LMPOP|ZMPOP numkeys key [key ...] …`.
pub(crate) async fn pop_first(call: &Call, kind: Kind) -> Answered {
    let pop = Pop::read(&call.words, 1, kind)?;
    for key in &pop.keys {
        if let Some(taken) = pop.take(&call.store, key).await? {
            return Ok(taken);
        }
    }
    Ok(Reply::NullList)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn what_is_taken_is_read_from_the_words() {
        let read = |line: &'static str, kind| {
            let words = line.split(' ').map(Bytes::from).collect();
            Pop::read(&Arguments::new(words), 0, kind)
        };
        let pop = read("2 a b max count 5", Kind::SortedSet).unwrap();
        assert_eq!(pop.keys.len(), 2);
        assert_eq!(pop.off, Off::SortedSet(Which::Highest));
        assert_eq!(pop.most, Some(5));
        assert_eq!(read("1 a left", Kind::List).unwrap().most, Some(1));
        for (line, kind, refusal) in [
            (
                "0 a left",
                Kind::List,
                "ERR numkeys should be greater than 0",
            ),
            (
                "x a left",
                Kind::List,
                "ERR numkeys should be greater than 0",
            ),
            (
                "1 a left count 0",
                Kind::List,
                "ERR count should be greater than 0",
            ),
            (
                "1 a min count -1",
                Kind::SortedSet,
                "ERR count should be greater than 0",
            ),
            ("1 a min", Kind::List, "ERR syntax error"),
            ("1 a left", Kind::SortedSet, "ERR syntax error"),
            ("3 a left", Kind::List, "ERR syntax error"),
            ("1 a left count", Kind::List, "ERR syntax error"),
            ("1 a left count 1 count 2", Kind::List, "ERR syntax error"),
        ] {
            assert_eq!(read(line, kind), Err(Failure::known(refusal)), "{line}");
        }
    }
}
