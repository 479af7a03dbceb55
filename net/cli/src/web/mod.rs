//! What the console in the browser shows of the cluster: found out as a client of it, by threads of their own, so that a
//! slow broker holds up nothing but the console.

mod answers;
mod configs;
mod groups;
mod records;
mod topics;

pub(super) use answers::{find_out, start};
