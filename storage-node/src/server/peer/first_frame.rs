//! Size limit on the first message of a caller, which must be a greeting: nothing more is read before the caller is
//! known.
//!
//! In gRPC, each message is preceded by its length. That of the first message is checked here, before any of it is kept
//! in memory.

use axum::body::Body;
use axum::extract::Request;
use futures::StreamExt as _;

use crate::server::grpc::framing::{PREFIX_BYTES, read_prefix};

/// Largest first message in bytes. A greeting takes a few hundred, and 3,000 of padding.
const MOST_BYTES: usize = 4 << 10;

/// Wraps a call so that its body fails if the first message is too long.
pub(super) async fn bounded(call: Request) -> Request {
    call.map(|body| {
        let mut prefix = Prefix::default();
        let data = body.into_data_stream().map(move |data| {
            let data = data?;
            prefix.check(&data).map_err(axum::Error::new)?;
            Ok::<_, axum::Error>(data)
        });
        Body::from_stream(data)
    })
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the first frame has {0} bytes; a greeting has {MOST_BYTES} at most")]
struct TooLong(usize);

/// The received part of the first message's prefix.
#[derive(Debug, Default)]
struct Prefix(Vec<u8>);

impl Prefix {
    fn check(&mut self, data: &[u8]) -> Result<(), TooLong> {
        let missing = PREFIX_BYTES - self.0.len();
        self.0.extend(data.iter().take(missing));
        match (self.0.len() == PREFIX_BYTES).then(|| read_prefix(&self.0)) {
            Some((_, length)) if length > MOST_BYTES => Err(TooLong(length)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_length_counts_however_it_comes() {
        let mut prefix = Prefix::default();
        for part in [&[0, 0][..], &[0, 0x10], &[0, 9], &[0xff; 20]] {
            assert_eq!(prefix.check(part), Ok(()));
        }
        let mut prefix = Prefix::default();
        assert_eq!(prefix.check(&[0, 0, 0, 0x10]), Ok(()));
        assert_eq!(prefix.check(&[1, 7, 7]), Err(TooLong(0x1001)));
    }
}
