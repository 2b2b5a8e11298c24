//! Parses requests, which are arrays of byte strings or lines of text. No I/O.
//!
//! Invariants: memory is taken for bytes that have arrived, never for a length that a client announces; a command that
//! is too large is discarded as it arrives, and the next one is still understood.

use std::borrow::Cow;

use bytes::{Buf as _, Bytes, BytesMut};

use super::inline;
use super::numbers::integer;

/// Most bytes in a line, which contains a length or a command as text.
pub(super) const MAX_LINE_BYTES: usize = 16 << 10;

/// Most bytes in a command: twice the largest value that a keyspace may allow.
pub(super) const MAX_COMMAND_BYTES: usize = 32 << 20;

/// Most arguments that a client may announce. A larger number must be a mistake.
const MAX_ARGUMENTS: i64 = 1 << 20;
/// Most bytes that a client may announce for one argument. A larger number must be a mistake.
const MAX_ARGUMENT_BYTES: i64 = 512 << 20;

/// Bytes that each argument takes in addition to its content.
const ARGUMENT_BYTES: usize = 64;

/// Size in bytes below which arguments are copied, so that they don't keep everything that was read with them in
/// memory.
const COPIED_BYTES: usize = 4 << 10;

/// Size in bytes above which a read buffer is replaced once little of it is in use: that of two reads.
const LARGE_BUFFER_BYTES: usize = 32 << 10;

const LINE_END: &[u8] = b"\r\n";

/// A parsed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    /// A command's name and its arguments.
    Command(Vec<Bytes>),
    /// A command that was discarded as it arrived.
    Refused(Refusal),
}

/// Reason why a command was discarded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    /// The command has more than [`MAX_COMMAND_BYTES`].
    TooLarge,
    /// The node had no room for it.
    NoRoom,
    /// The command is large, and its client has not logged in.
    NoLogin,
}

/// Protocol error: the client does not speak the protocol, or is out of step, so nothing that follows can be
/// understood.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("Protocol error: {0}")]
pub(super) struct ProtocolError(Cow<'static, str>);

impl ProtocolError {
    pub(super) fn new(what: impl Into<Cow<'static, str>>) -> Self {
        Self(what.into())
    }
}

/// Parser state of a connection.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    /// Number of arguments still missing in the current command; 0 between two commands.
    missing: usize,
    /// Bytes still missing in the current argument, including its end of line; `None` if its length comes next.
    left: Option<usize>,
    arguments: Vec<Bytes>,
    /// Bytes that the arguments read so far take.
    held: usize,
    refusal: Option<Refusal>,
    /// Largest capacity of the read buffer since it was replaced. The present one leaves out what was parsed.
    largest: usize,
}

impl Decoder {
    /// Parses the next request from the received bytes; `None` if it is not complete yet.
    pub(super) fn next(&mut self, read: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        self.largest = self.largest.max(read.capacity());
        let request = self.parse(read);
        // Limits count only the bytes that are left, but these would keep the whole buffer in memory.
        if self.largest > LARGE_BUFFER_BYTES && read.len() + self.held <= self.largest / 4 {
            *read = BytesMut::from(&read[..]);
            self.arguments = self.arguments.iter().map(detached).collect();
            self.largest = read.len();
        }
        request
    }

    fn parse(&mut self, read: &mut BytesMut) -> Result<Option<Request>, ProtocolError> {
        while self.missing == 0 {
            match read.first() {
                None => return Ok(None),
                Some(b'*') => {
                    let Some(count) = take_line(read, "too big mbulk count string", count)? else {
                        return Ok(None);
                    };
                    self.missing = count;
                }
                Some(_) => match take_line(read, "too big inline request", words)? {
                    None => return Ok(None),
                    Some(words) if words.is_empty() => {}
                    Some(words) => return Ok(Some(Request::Command(words))),
                },
            }
        }
        while self.missing > 0 {
            if !self.take_argument(read)? {
                return Ok(None);
            }
        }
        self.held = 0;
        let arguments = std::mem::take(&mut self.arguments);
        Ok(Some(match self.refusal.take() {
            Some(refusal) => Request::Refused(refusal),
            None => Request::Command(arguments),
        }))
    }

    /// Returns the bytes that the arguments of an unfinished command take.
    pub(super) fn held(&self) -> usize {
        self.held
    }

    /// Whether a command has begun but is not complete.
    pub(super) fn is_within(&self) -> bool {
        self.missing > 0
    }

    /// Discards the current command, and the rest of it as it arrives.
    pub(super) fn refuse(&mut self, refusal: Refusal) {
        self.refusal.get_or_insert(refusal);
        (self.arguments, self.held) = (Vec::new(), 0);
    }

    /// Reads an argument, or skips the received part of one that is discarded. Returns whether it is complete.
    fn take_argument(&mut self, read: &mut BytesMut) -> Result<bool, ProtocolError> {
        let left = match self.left {
            Some(left) => left,
            None => match take_line(read, "too big bulk count string", length)? {
                Some(length) => self.begin_argument(length),
                None => return Ok(false),
            },
        };
        if self.refusal.is_some() {
            let thrown = left.min(read.len());
            read.advance(thrown);
            if thrown < left {
                self.left = Some(left - thrown);
                return Ok(false);
            }
        } else {
            if read.len() < left {
                return Ok(false);
            }
            let length = left - LINE_END.len();
            if read[length..left] != *LINE_END {
                let what = "an argument is longer than announced";
                return Err(ProtocolError::new(what));
            }
            self.arguments.push(take(read, length));
            self.held += length + ARGUMENT_BYTES;
            read.advance(LINE_END.len());
        }
        (self.left, self.missing) = (None, self.missing - 1);
        Ok(true)
    }

    fn begin_argument(&mut self, length: usize) -> usize {
        if self.held + length + ARGUMENT_BYTES > MAX_COMMAND_BYTES {
            self.refuse(Refusal::TooLarge);
        }
        let left = length + LINE_END.len();
        self.left = Some(left);
        left
    }
}

/// Returns the bytes of memory that a command takes.
pub(super) fn weight(arguments: &[Bytes]) -> usize {
    arguments.iter().map(|it| it.len() + ARGUMENT_BYTES).sum()
}

/// Returns an argument for keeping. A large one shares its memory with everything that was read with it.
pub(super) fn detached(argument: &Bytes) -> Bytes {
    if argument.len() < COPIED_BYTES {
        return argument.clone();
    }
    Bytes::copy_from_slice(argument)
}

fn take(read: &mut BytesMut, length: usize) -> Bytes {
    if length >= COPIED_BYTES {
        return read.split_to(length).freeze();
    }
    let copy = Bytes::copy_from_slice(&read[..length]);
    read.advance(length);
    copy
}

/// Reads and parses a line; `None` if it is not complete yet.
fn take_line<T>(
    read: &mut BytesMut,
    too_long: &'static str,
    meaning: impl FnOnce(&[u8]) -> Result<T, ProtocolError>,
) -> Result<Option<T>, ProtocolError> {
    let searched = &read[..read.len().min(MAX_LINE_BYTES)];
    let Some(end) = searched.iter().position(|byte| *byte == b'\n') else {
        return if read.len() < MAX_LINE_BYTES {
            Ok(None)
        } else {
            Err(ProtocolError::new(too_long))
        };
    };
    let line = &read[..end];
    let meaning = meaning(line.strip_suffix(b"\r").unwrap_or(line))?;
    read.advance(end + 1);
    Ok(Some(meaning))
}

/// Parses the number of arguments that follow, such as `*3`; 0 if the number is not positive.
fn count(line: &[u8]) -> Result<usize, ProtocolError> {
    let count = integer(&line[1..]).filter(|count| *count <= MAX_ARGUMENTS);
    let count = count.ok_or_else(|| ProtocolError::new("invalid multibulk length"))?;
    Ok(usize::try_from(count).unwrap_or(0))
}

/// Parses the length in bytes of the argument that follows, such as `$5`.
fn length(line: &[u8]) -> Result<usize, ProtocolError> {
    let [b'$', digits @ ..] = line else {
        let got = line.first().copied().map_or_default(char::from);
        let what = format!("expected '$', got '{}'", got.escape_default());
        return Err(ProtocolError::new(what));
    };
    let length = integer(digits).filter(|length| *length <= MAX_ARGUMENT_BYTES);
    let length = length.and_then(|length| usize::try_from(length).ok());
    length.ok_or_else(|| ProtocolError::new("invalid bulk length"))
}

fn words(line: &[u8]) -> Result<Vec<Bytes>, ProtocolError> {
    let words = inline::split(line);
    words.ok_or_else(|| ProtocolError::new("unbalanced quotes in request"))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    type Decoded = (Vec<Request>, Option<ProtocolError>);

    /// Decodes bytes that arrive in pieces of these lengths.
    fn decode(mut bytes: &[u8], pieces: impl IntoIterator<Item = usize>) -> Decoded {
        let (mut decoder, mut read, mut requests) = (Decoder::default(), BytesMut::new(), vec![]);
        let mut pieces = pieces.into_iter();
        while !bytes.is_empty() {
            let length = pieces.next().unwrap_or(usize::MAX).clamp(1, bytes.len());
            let (piece, rest) = bytes.split_at(length);
            read.extend_from_slice(piece);
            bytes = rest;
            loop {
                match decoder.next(&mut read) {
                    Ok(Some(request)) => requests.push(request),
                    Ok(None) => break,
                    Err(error) => return (requests, Some(error)),
                }
            }
        }
        (requests, None)
    }

    fn command(words: &[&str]) -> Request {
        let words = words
            .iter()
            .map(|word| Bytes::copy_from_slice(word.as_bytes()));
        Request::Command(words.collect())
    }

    fn encode(arguments: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
        for argument in arguments {
            bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
            bytes.extend_from_slice(argument);
            bytes.extend_from_slice(LINE_END);
        }
        bytes
    }

    #[test]
    fn arrays_and_lines_are_commands_and_what_is_empty_is_none() {
        let bytes = b"\r\n*0\r\n*-10\r\n*2\r\n$3\r\nGET\r\n$0\r\n\r\nping x\n";
        let expected = vec![command(&["GET", ""]), command(&["ping", "x"])];
        assert_eq!(decode(bytes, []), (expected.clone(), None));
        assert_eq!(decode(bytes, [1; 100]), (expected, None));
    }

    #[test]
    fn whoever_speaks_something_else_is_told_what_is_wrong() {
        for (bytes, what) in [
            ("*3000000000\r\n", "invalid multibulk length"),
            ("*1\r\nfoo\r\n", "expected '$', got 'f'"),
            ("*1\r\n$-10\r\n", "invalid bulk length"),
            ("*1\r\n$2000000000\r\n", "invalid bulk length"),
            ("*1\r\n$x\r\n", "invalid bulk length"),
            ("*1\r\n$1\r\nxyz", "an argument is longer than announced"),
            ("set \"\"\"k\"\"\" v\r\n", "unbalanced quotes in request"),
            (
                "x".repeat(MAX_LINE_BYTES).as_str(),
                "too big inline request",
            ),
            (
                format!("*{:0>MAX_LINE_BYTES$}", 1).as_str(),
                "too big mbulk count string",
            ),
            (
                format!("*1\r\n${:0>MAX_LINE_BYTES$}", 1).as_str(),
                "too big bulk count string",
            ),
        ] {
            let (requests, error) = decode(bytes.as_bytes(), []);
            assert_eq!((requests, error), (vec![], Some(ProtocolError::new(what))));
        }
    }

    #[test]
    fn a_command_that_is_too_large_takes_no_memory_and_the_next_one_is_understood() {
        let (mut decoder, mut read) = (Decoder::default(), BytesMut::new());
        let length = MAX_COMMAND_BYTES;
        read.extend_from_slice(format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${length}\r\n").as_bytes());
        let piece = vec![b'v'; 1 << 20];
        for _ in 0..length / piece.len() {
            assert_eq!(decoder.next(&mut read), Ok(None));
            assert_eq!((read.len(), decoder.held()), (0, 0));
            read.extend_from_slice(&piece);
        }
        read.extend_from_slice(b"\r\nping\r\n");
        let refused = Request::Refused(Refusal::TooLarge);
        assert_eq!(decoder.next(&mut read), Ok(Some(refused)));
        assert_eq!(decoder.next(&mut read), Ok(Some(command(&["ping"]))));
    }

    #[test]
    fn the_beginning_of_a_command_does_not_keep_a_large_one_before_it_in_memory() {
        let argument = |length| format!("${length}\r\n{}\r\n", "v".repeat(length));
        for beginning in ["*".to_owned(), format!("*2\r\n{}", argument(COPIED_BYTES))] {
            let sent = format!("*1\r\n{}{beginning}", argument(1 << 20));
            let (mut decoder, mut read) = (Decoder::default(), BytesMut::from(sent.as_bytes()));
            let Ok(Some(Request::Command(large))) = decoder.next(&mut read) else {
                panic!("the first command is whole");
            };
            assert_eq!(decoder.next(&mut read), Ok(None));
            assert!(large[0].is_unique());
        }
    }

    #[test]
    fn a_command_can_be_refused_while_it_comes() {
        let (mut decoder, mut read) = (Decoder::default(), BytesMut::new());
        read.extend_from_slice(b"*2\r\n$3\r\nGET\r\n$5\r\nab");
        assert_eq!(decoder.next(&mut read), Ok(None));
        assert!(decoder.is_within() && decoder.held() > 0);
        decoder.refuse(Refusal::NoRoom);
        assert_eq!(decoder.held(), 0);
        read.extend_from_slice(b"cde\r\nping\r\n");
        let refused = Request::Refused(Refusal::NoRoom);
        assert_eq!(decoder.next(&mut read), Ok(Some(refused)));
        assert_eq!(decoder.next(&mut read), Ok(Some(command(&["ping"]))));
    }

    /// Bytes with a meaning for the decoder, more often than by chance.
    fn telling() -> impl Strategy<Value = u8> {
        prop_oneof![
            proptest::sample::select(b"*$\r\n-0123456789\"' \\x".to_vec()),
            any::<u8>()
        ]
    }

    proptest! {
        #[test]
        fn any_bytes_mean_the_same_however_they_are_cut(
            bytes in vec(telling(), 0..300),
            pieces in vec(1_usize..20, 0..300),
        ) {
            prop_assert_eq!(decode(&bytes, pieces), decode(&bytes, []));
        }

        #[test]
        fn commands_come_as_they_were_sent(
            commands in vec(vec(vec(any::<u8>(), 0..50), 1..5), 0..5),
            pieces in vec(1_usize..50, 0..300),
        ) {
            let bytes: Vec<u8> = commands.iter().flat_map(|command| encode(command)).collect();
            let sent = commands.into_iter().map(|words| {
                Request::Command(words.into_iter().map(Bytes::from).collect())
            });
            prop_assert_eq!(decode(&bytes, pieces), (sent.collect(), None));
        }
    }
}
