//! Kafka's primitive types: integers, strings, arrays and tagged fields. Messages and the records of
//! the coordinators are made of them.
//!
//! All integers are big-endian. The version selects one of two encodings:
//!
//! | | classic | flexible (KIP-482) |
//! |---|---|---|
//! | string | int16, -1 is null | varint of length + 1, 0 is null |
//! | bytes, records | int32, -1 is null | varint of length + 1, 0 is null |
//! | array | int32, -1 is null | varint of count + 1, 0 is null |
//! | end of a structure | nothing | varint count, then (tag, size, bytes) by ascending tag |
//! | nullable structure | | int8, negative is null, then the structure |

mod reader;
mod writer;

pub use reader::{Malformed, Reader};
pub use writer::Writer;

/// The maximum string size in bytes, set by the int16 length of the classic encoding.
pub const STRING_SIZE_MAX: usize = 32767;

/// The values of the `flexible` arguments.
pub const CLASSIC: bool = false;
pub const FLEXIBLE: bool = true;
