//! `floor` measures what this machine can do without a broker. Other results are reported as
//! multiples of these lower bounds.
//!
//! Each measurement does only the work that no broker can avoid. The last result is cached for
//! later runs.

mod measure;
mod result;

pub(crate) use result::{Distance, Floor, is_local, run};
