//! Connections and calls to the other nodes of a cluster.

mod calls;
mod dialer;
mod settings;

pub(crate) use calls::PeerWarnings;
pub use calls::{CallError, RpcClient};
pub use dialer::Dialer;
pub(crate) use dialer::{hung_refusal, is_refused, registered_address};
pub use settings::{ClusterSettings, SettingsError};
