//! Parses the words of a command.

use annulus_proto::model::Key;
use bytes::Bytes;
use derive_more::Deref;

use super::failure::Failure;
use super::numbers;

/// The words of a command, with its name at 0 as in Redis. Derefs to the words.
#[derive(Debug, Clone, Deref)]
#[deref(forward)]
pub(super) struct Arguments(Vec<Bytes>);

impl Arguments {
    pub(super) fn new(words: Vec<Bytes>) -> Self {
        Self(words)
    }

    /// Whether the word at this position is `word`, ignoring case.
    pub(super) fn is(&self, at: usize, word: &str) -> bool {
        let found = self.0.get(at);
        found.is_some_and(|found| found.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Returns the word at a position that the command's arity guarantees.
    pub(super) fn bytes(&self, at: usize) -> Bytes {
        self.0.get(at).cloned().unwrap_or_default()
    }

    pub(super) fn key(&self, at: usize) -> Result<Key, Failure> {
        Ok(Key::new(self.bytes(at))?)
    }

    /// Returns all words from this position on as keys.
    pub(super) fn keys(&self, from: usize) -> Result<Vec<Key>, Failure> {
        read_keys(self.rest(from))
    }

    pub(super) fn integer(&self, at: usize) -> Result<i64, Failure> {
        integer(&self.bytes(at))
    }

    pub(super) fn float(&self, at: usize) -> Result<f64, Failure> {
        numbers::float(&self.bytes(at)).ok_or(Failure::NOT_A_FLOAT)
    }

    /// Returns the command's name in lower case, for use in an error.
    pub(super) fn name(&self) -> String {
        shorten(&self.bytes(0)).to_lowercase()
    }

    /// Returns the error for a command with the wrong number of arguments.
    pub(super) fn wrong_number(&self) -> Failure {
        let message = format!("wrong number of arguments for '{}' command", self.name());
        Failure::new(&message)
    }

    /// Returns the error for an unknown subcommand, or one with the wrong number of arguments.
    pub(super) fn unknown_subcommand(&self) -> Failure {
        let [command, subcommand] = [0, 1].map(|at| shorten(&self.bytes(at)));
        Failure::new(&format!(
            "unknown subcommand or wrong number of arguments for '{command}|{subcommand}'"
        ))
    }

    /// Returns all words from this position on.
    pub(super) fn rest(&self, at: usize) -> &[Bytes] {
        self.0.get(at..).unwrap_or_default()
    }

    /// Returns all words from this position on in pairs. Fails if one is left over.
    pub(super) fn pairs(&self, at: usize) -> Result<&[[Bytes; 2]], Failure> {
        let (pairs, []) = self.rest(at).as_chunks() else {
            return Err(self.wrong_number());
        };
        Ok(pairs)
    }

    /// Returns the words from this position on, to be read one by one.
    pub(super) fn options(&self, at: usize) -> Options<'_> {
        Options(self.rest(at))
    }
}

pub(super) fn read_keys(words: &[Bytes]) -> Result<Vec<Key>, Failure> {
    let keys = words.iter().map(|word| Ok(Key::new(word.clone())?));
    keys.collect()
}

/// Returns a client's word for use in an error, shortened if it is long.
pub(super) fn shorten(word: &[u8]) -> String {
    const CHARACTERS: usize = 64;
    let word = String::from_utf8_lossy(word);
    word.chars().take(CHARACTERS).collect()
}

fn integer(word: &[u8]) -> Result<i64, Failure> {
    numbers::integer(word).ok_or(Failure::NOT_AN_INTEGER)
}

/// Options at the end of a command, which may come in any order.
#[derive(Debug)]
pub(super) struct Options<'words>(&'words [Bytes]);

impl Options<'_> {
    /// Whether all words were read.
    pub(super) fn is_over(&self) -> bool {
        self.0.is_empty()
    }

    /// Fails unless all words were read.
    pub(super) fn end(&self) -> Result<(), Failure> {
        self.is_over().then_some(()).ok_or(Failure::SYNTAX)
    }

    /// Takes the next word if it is `word`, ignoring case.
    pub(super) fn take(&mut self, word: &str) -> bool {
        let Some((next, rest)) = self.0.split_first() else {
            return false;
        };
        let is_it = next.eq_ignore_ascii_case(word.as_bytes());
        if is_it {
            self.0 = rest;
        }
        is_it
    }

    /// Takes the next word if it is one of these, and returns its meaning.
    pub(super) fn take_one<T: Copy>(&mut self, meanings: &[(&str, T)]) -> Option<T> {
        let found = meanings.iter().find(|(word, _)| self.take(word));
        found.map(|(_, meaning)| *meaning)
    }

    /// Takes words for as long as they are among these. Returns which of them were given.
    pub(super) fn take_flags<const N: usize>(&mut self, flags: [&str; N]) -> [bool; N] {
        let mut given = [false; N];
        while let Some(at) = flags.iter().position(|flag| self.take(flag)) {
            given[at] = true;
        }
        given
    }

    /// Takes the next word, whatever it is.
    pub(super) fn value(&mut self) -> Result<Bytes, Failure> {
        let (next, rest) = self.0.split_first().ok_or(Failure::SYNTAX)?;
        self.0 = rest;
        Ok(next.clone())
    }

    pub(super) fn integer(&mut self) -> Result<i64, Failure> {
        integer(&self.value()?)
    }

    /// Takes the next word as a count, which can't be negative.
    pub(super) fn count(&mut self) -> Result<usize, Failure> {
        numbers::count(&self.value()?).ok_or(Failure::NOT_AN_INTEGER)
    }
}

/// Reads how many members `COMMAND key [count]` pops, and whether the count was given.
pub(crate) fn pop_count(words: &Arguments) -> Result<(usize, bool), Failure> {
    match words.rest(2) {
        [] => Ok((1, false)),
        [_] => usize::try_from(words.integer(2)?)
            .map(|count| (count, true))
            .map_err(|_| Failure::NEGATIVE),
        _ => Err(Failure::SYNTAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_taken_one_after_the_other_in_any_case() {
        let words = ["set", "k", "v", "ex", "5", "Nx"].map(Bytes::from);
        let arguments = Arguments::new(words.to_vec());
        let mut options = arguments.options(3);
        assert!(!options.take("NX") && options.take("EX"));
        assert_eq!(options.integer(), Ok(5));
        assert!(options.take("NX") && options.is_over());
        assert_eq!(options.value(), Err(Failure::SYNTAX));
    }
}
