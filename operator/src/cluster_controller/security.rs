//! Certificates, keys and users.

pub(super) mod certify;
pub(super) mod context_keys;
pub(super) mod encryption_progress;
pub(super) mod safe;
pub(super) mod token_keys;
pub(super) mod user_secrets;
pub(super) mod users;
