//! The notation for defining messages, and the traits that it implements.
//!
//! ```text
//! message! {
//!     pub struct Response {
//!         pub throttle_time_ms: i32 [3+ ignorable],
//!         pub topics: Option<Vec<Topic>> [0+] null [1+],
//!         pub controller_id: i32 [1+ ignorable] default (-1),
//!         pub node_endpoints: Vec<NodeEndpoint> [10+ tag 0],
//!     }
//! }
//! ```
//!
//! - `[3+]`, `[0-12]` and `[0]` give the versions in which the field exists. In other versions it
//!   decodes to its default.
//! - `ignorable` drops the value in versions that lack the field. Without it, a non-default value
//!   fails with [`crate::Unencodable::NoField`].
//! - `tag N` declares a tagged field, which is only written if it differs from its default. Tagged
//!   fields must come last, in ascending order.
//! - `null [1+]` gives the versions in which an `Option` may be null.
//! - `default (…)` sets a default other than zero, empty or null.
//!
//! The Rust type determines the wire type through [`Value`]. Each structure also exposes its field
//! descriptors as [`Structure::FIELDS`], which tests compare with Kafka's definitions.

mod call;
mod codec;
mod field;
mod notation;
mod value;

pub use call::{Call, Direction, Message};
pub(crate) use call::{call, layout};
pub(crate) use codec::{decode_field, decode_tagged, encode_field, encode_tagged, is_written};
pub use field::{Field, Kind, Location, Versions};
pub(crate) use field::{location, versions};
pub(crate) use notation::{default_of, message};
pub use value::{Nullable, Structure, Value};
