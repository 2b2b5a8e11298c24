//! Domain types of requests: the meaning of the wire's fields, and their limits.

mod address;
mod condition;
mod consistency;
mod cursor;
mod duration;
mod error_code;
mod key;
mod keyspace_name;
pub mod phrases;
mod refused;
mod request_error;
mod time_to_live;

pub use address::is_address;
pub use condition::Condition;
pub use consistency::Consistency;
pub use cursor::{read_cursor, write_cursor};
pub use duration::{MAX_DURATION, parse_duration};
pub use error_code::{ErrorCode, Outcome};
pub use key::{Key, MAX_KEY_CHARACTERS};
pub use keyspace_name::{KeyspaceName, MAX_KEYSPACE_NAME_BYTES};
pub use refused::FieldRefused;
pub use request_error::RequestError;
pub use time_to_live::{MAX_TTL_SECONDS, TimeToLive};
