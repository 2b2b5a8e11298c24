//! Answers, and how they are written: in version 2 of the protocol, with which every connection begins, or in version
//! 3, which distinguishes maps, sets and numbers from lists and texts. No I/O.

use std::fmt::{Display, Write as _};

use bytes::{BufMut as _, Bytes, BytesMut};

use super::numbers::write_float;

/// Version of the protocol that a client speaks, with its number.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Protocol {
    #[default]
    Resp2 = 2,
    Resp3 = 3,
}

/// An answer to a command.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Reply {
    /// `OK`, or another fixed word of the server.
    Status(&'static str),
    /// A word that a script answers with instead.
    Word(String),
    /// An error, whose first word is its code.
    Error(String),
    Integer(i64),
    Bytes(Bytes),
    /// There is no such value.
    Null,
    /// There is no such list. Version 2 of the protocol writes this in another way than `Null`.
    NullList,
    List(Vec<Reply>),
    Set(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
    /// An ordered list of pairs: names with values or scores.
    Pairs(Vec<(Reply, Reply)>),
    Float(f64),
    /// Text for humans.
    Text(String),
    /// A message from a channel, or the answer to a change of subscriptions.
    Push(Vec<Reply>),
    /// Several answers to one command, one after the other.
    Several(Vec<Reply>),
}

impl Protocol {
    fn sign_of_push(self) -> char {
        match self {
            Self::Resp2 => '*',
            Self::Resp3 => '>',
        }
    }
}

impl Reply {
    pub(super) const OK: Self = Self::Status("OK");

    /// Returns 1 for true and 0 for false, as Redis does.
    pub(super) fn flag(is_so: bool) -> Self {
        Self::Integer(i64::from(is_so))
    }

    /// Returns a count.
    pub(super) fn count(number: usize) -> Self {
        Self::Integer(i64::try_from(number).unwrap_or(i64::MAX))
    }

    /// Returns the bytes, or `Null` if there are none.
    pub(super) fn found(bytes: Option<Bytes>) -> Self {
        bytes.map_or(Self::Null, Self::Bytes)
    }

    /// Returns a list of byte strings.
    pub(super) fn list(items: impl IntoIterator<Item = Bytes>) -> Self {
        Self::List(items.into_iter().map(Self::Bytes).collect())
    }

    /// Returns a fixed text as a byte string.
    pub(super) fn word(text: &'static str) -> Self {
        Self::Bytes(Bytes::from_static(text.as_bytes()))
    }

    /// Returns about how many bytes of memory the answer takes.
    pub(super) fn weight(&self) -> usize {
        let content: usize = match self {
            Self::Status(_) | Self::Integer(_) | Self::Float(_) | Self::Null | Self::NullList => 0,
            Self::Word(text) | Self::Error(text) | Self::Text(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::List(items) | Self::Set(items) | Self::Push(items) | Self::Several(items) => {
                items.iter().map(Self::weight).sum()
            }
            Self::Map(pairs) | Self::Pairs(pairs) => pairs
                .iter()
                .map(|(one, other)| one.weight() + other.weight())
                .sum(),
        };
        size_of::<Self>() + content
    }

    /// Whether the answer is about subscriptions.
    pub(super) fn is_push(&self) -> bool {
        match self {
            Self::Push(_) => true,
            Self::Several(replies) => replies.iter().any(Self::is_push),
            _ => false,
        }
    }

    /// Writes a message from a channel up to its text, which many clients may share. Returns that text, which is still to
    /// be written, with the end of a line behind it. Any other answer is written whole.
    pub(super) fn write_start(&self, protocol: Protocol, out: &mut BytesMut) -> Option<Bytes> {
        if let Self::Push(items) = self
            && let [before @ .., Self::Bytes(text)] = &items[..]
        {
            line(out, protocol.sign_of_push(), &items.len());
            for item in before {
                item.write(protocol, out);
            }
            line(out, '$', &text.len());
            return Some(text.clone());
        }
        self.write(protocol, out);
        None
    }

    /// Writes the answer in this version of the protocol.
    pub(super) fn write(&self, protocol: Protocol, out: &mut BytesMut) {
        let is_new = protocol == Protocol::Resp3;
        match self {
            Self::Status(text) => line(out, '+', text),
            Self::Word(text) => line(out, '+', &text.replace(['\r', '\n'], " ")),
            Self::Error(text) => line(out, '-', &text.replace(['\r', '\n'], " ")),
            Self::Integer(number) => line(out, ':', number),
            Self::Bytes(bytes) => write_bytes(out, bytes),
            Self::Null | Self::NullList if is_new => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullList => out.put_slice(b"*-1\r\n"),
            Self::List(items) => write_items(out, '*', items, protocol),
            Self::Set(items) => write_items(out, if is_new { '~' } else { '*' }, items, protocol),
            Self::Map(pairs) => {
                if is_new {
                    line(out, '%', &pairs.len());
                } else {
                    line(out, '*', &(2 * pairs.len()));
                }
                for (name, value) in pairs {
                    name.write(protocol, out);
                    value.write(protocol, out);
                }
            }
            Self::Pairs(pairs) => {
                let parts = if is_new { 1 } else { 2 };
                line(out, '*', &(parts * pairs.len()));
                for (one, other) in pairs {
                    if is_new {
                        line(out, '*', &2);
                    }
                    one.write(protocol, out);
                    other.write(protocol, out);
                }
            }
            Self::Float(number) if is_new => line(out, ',', &write_float(*number)),
            Self::Float(number) => write_bytes(out, write_float(*number).as_bytes()),
            Self::Text(text) if is_new => {
                line(out, '=', &(text.len() + 4));
                out.put_slice(b"txt:");
                out.put_slice(text.as_bytes());
                out.put_slice(b"\r\n");
            }
            Self::Text(text) => write_bytes(out, text.as_bytes()),
            Self::Push(items) => write_items(out, protocol.sign_of_push(), items, protocol),
            Self::Several(replies) => {
                for reply in replies {
                    reply.write(protocol, out);
                }
            }
        }
    }
}

fn line(out: &mut BytesMut, sign: char, text: &(impl Display + ?Sized)) {
    write!(out, "{sign}{text}\r\n").expect("memory takes all that is written");
}

fn write_bytes(out: &mut BytesMut, bytes: &[u8]) {
    line(out, '$', &bytes.len());
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

fn write_items(out: &mut BytesMut, sign: char, items: &[Reply], protocol: Protocol) {
    line(out, sign, &items.len());
    for item in items {
        item.write(protocol, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(reply: &Reply) -> [String; 2] {
        [Protocol::Resp2, Protocol::Resp3].map(|protocol| {
            let mut out = BytesMut::new();
            reply.write(protocol, &mut out);
            String::from_utf8(out.to_vec()).unwrap()
        })
    }

    #[test]
    fn what_both_versions_know_is_written_alike() {
        for (reply, text) in [
            (Reply::OK, "+OK\r\n"),
            (Reply::Error("ERR no\r\nway".to_owned()), "-ERR no  way\r\n"),
            (Reply::Integer(-7), ":-7\r\n"),
            (Reply::word("ab"), "$2\r\nab\r\n"),
            (
                Reply::List(vec![Reply::word(""), Reply::flag(true)]),
                "*2\r\n$0\r\n\r\n:1\r\n",
            ),
        ] {
            assert_eq!(written(&reply), [text, text]);
        }
    }

    #[test]
    fn the_third_version_tells_more_apart() {
        let pair = (Reply::word("a"), Reply::Float(1.5));
        let pairs = Reply::Pairs(vec![(Reply::Integer(1), Reply::Integer(2))]);
        for (reply, texts) in [
            (Reply::Null, ["$-1\r\n", "_\r\n"]),
            (Reply::NullList, ["*-1\r\n", "_\r\n"]),
            (Reply::Set(vec![]), ["*0\r\n", "~0\r\n"]),
            (
                Reply::Several(vec![Reply::OK, Reply::Push(vec![])]),
                ["+OK\r\n*0\r\n", "+OK\r\n>0\r\n"],
            ),
            (
                Reply::Map(vec![pair]),
                [
                    "*2\r\n$1\r\na\r\n$3\r\n1.5\r\n",
                    "%1\r\n$1\r\na\r\n,1.5\r\n",
                ],
            ),
            (pairs, ["*2\r\n:1\r\n:2\r\n", "*1\r\n*2\r\n:1\r\n:2\r\n"]),
            (
                Reply::Text("x".to_owned()),
                ["$1\r\nx\r\n", "=5\r\ntxt:x\r\n"],
            ),
        ] {
            assert_eq!(written(&reply), texts);
        }
    }
}
