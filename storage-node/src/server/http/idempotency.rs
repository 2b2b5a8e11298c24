//! The header `Idempotency-Key`, which makes a write safe to repeat.

use annulus_causality::RequestId;
use annulus_proto::model::FieldRefused;
use axum::http::HeaderMap;
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_128;

const NAME: &str = "idempotency-key";

/// Most bytes of a key.
const MOST_BYTES: usize = 255;

/// Returns the request id that the header stands for; `None` without the header.
pub(super) fn request_id(headers: &HeaderMap) -> Result<Option<RequestId>, FieldRefused> {
    let mut keys = headers.get_all(NAME).iter();
    let Some(key) = keys.next() else {
        return Ok(None);
    };
    if keys.next().is_some() || !(1..=MOST_BYTES).contains(&key.len()) {
        let reason = format!("must be given once, with 1 to {MOST_BYTES} bytes, such as a UUID");
        return Err(FieldRefused::invalid(NAME, reason));
    }
    let (client, sequence) = Uuid::from_u128(xxh3_128(key.as_bytes())).as_u64_pair();
    Ok(Some(RequestId {
        // With this bit it is neither 0, nor that of a client that says the age of its retries.
        client: client | 1 << 63,
        sequence,
    }))
}
