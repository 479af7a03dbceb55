//! Helpers that send requests and decode the responses.

use wire::Call;

use super::{Broker, Caller};

/// Sends a request in the given version on a new connection.
pub(crate) fn ask<C: Call>(broker: &Broker, version: i16, request: &C) -> C::Response {
    Caller::new(broker.address(), "asker").call(request, version)
}

/// Sends a request in every supported version.
pub(crate) fn ask_each<C: Call>(
    broker: &Broker,
    request: impl Fn(i16) -> C,
) -> Vec<(i16, C::Response)> {
    let served = C::KEY.api().served;
    (served.min..=served.max)
        .map(|version| (version, ask(broker, version, &request(version))))
        .collect()
}

/// Sends a request in the latest supported version.
pub(crate) fn ask_newest<C: Call>(broker: &Broker, request: &C) -> C::Response {
    ask(broker, C::KEY.api().served.max, request)
}
