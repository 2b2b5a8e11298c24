//! The system's random numbers. No other file draws them.

use rand::Rng;

/// Returns 32 random bytes, fit for secrets, from a generator that the operating system seeds.
#[expect(
    clippy::disallowed_methods,
    reason = "this file is the source of randomness"
)]
pub(crate) fn random() -> [u8; 32] {
    let mut bytes = [0; 32];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}
