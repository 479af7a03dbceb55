//! The primitive types of the protocol: integers, strings, arrays and tagged fields.
//!
//! All integers are big-endian. The message version selects one of two encodings:
//!
//! | | classic | flexible (KIP-482) |
//! |---|---|---|
//! | string | int16, -1 is null | varint of length + 1, 0 is null |
//! | bytes, records | int32, -1 is null | varint of length + 1, 0 is null |
//! | array | int32, -1 is null | varint of count + 1, 0 is null |
//! | end of a structure | nothing | varint count, then (tag, size, bytes) by ascending tag |
//! | nullable structure | | int8, negative is null, then the structure |

mod reader;
mod wrappers;
mod writer;

pub use reader::{Checkpoint, Layout, Reader};
pub use wrappers::{Float64, Text};
pub use writer::Writer;
