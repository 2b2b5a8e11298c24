//! Place from which a listing goes on: pure.
//!
//! A token is enough, because it is a key's place on the ring, whichever nodes own it. So any key can be given as a
//! cursor too. Listings themselves give out tokens, since a page may end where there is no key to name.

use annulus_proto::model::{FieldRefused, Key, read_cursor};
use annulus_replica::keyspace::Keyspace;
use annulus_ring::{Placement, Token};
use bytes::Bytes;

/// Place after which a listing goes on, in the order of tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cursor {
    /// After this key, whether or not it exists.
    Key(Key),
    /// After all keys that have this token.
    Token(Token),
}

impl Cursor {
    /// Reads a request's field `after`; `None` if it is empty.
    pub fn from_wire(after: Bytes) -> Result<Option<Self>, FieldRefused> {
        if after.is_empty() {
            return Ok(None);
        }
        if let Some(token) = read_cursor(&after) {
            return Ok(Some(Self::Token(token)));
        }
        match Key::new(after) {
            Ok(key) => Ok(Some(Self::Key(key))),
            Err(refused) => Err(FieldRefused {
                field: "after",
                ..refused
            }),
        }
    }

    /// Returns the token after which the listing of a keyspace goes on.
    pub(super) fn token(&self, placement: &Placement, keyspace: &Keyspace) -> Token {
        match self {
            Self::Key(key) => Token::of(
                placement.hash_seed(),
                keyspace.name.as_str(),
                key.as_bytes(),
            ),
            Self::Token(token) => *token,
        }
    }
}

#[cfg(test)]
mod tests {
    use annulus_proto::model::write_cursor;

    use super::*;

    #[test]
    fn a_token_is_read_as_it_is_written_and_all_else_is_a_key() {
        for token in [Token(0), Token(0xa1), Token(u64::MAX)] {
            let text = write_cursor(token);
            let read = Cursor::from_wire(text.into()).unwrap();
            assert_eq!(read, Some(Cursor::Token(token)));
        }
        for key in [
            "token:",
            "token:1",
            "token:00000000000000AA",
            "token:+000000000000000",
            "a",
        ] {
            let read = Cursor::from_wire(key.into()).unwrap();
            assert_eq!(read, Some(Cursor::Key(Key::new(key).unwrap())));
        }
        assert_eq!(Cursor::from_wire(Bytes::new()), Ok(None));
        let long = Cursor::from_wire("a".repeat(257).into());
        assert_eq!(long.unwrap_err().field, "after");
    }
}
