//! What the console in the browser shows of the cluster: found out as a client of it, by threads of their own, so that a
//! slow broker holds up nothing but the console.

mod groups;
mod records;
mod topics;
mod workers;

pub(crate) use workers::{find_out, start};
