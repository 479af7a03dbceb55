//! Control-plane requests in and out: decode the body, encode the answer.

use server::{DeferredReply, Outcome, Refusal, Reply, Request, Response};
use types::ErrorCode;
use wire::{Call, Message};

use super::context::HandlerResult;

/// Reads a request's body, or says how to refuse it.
pub(crate) fn decode<C: Call>(request: &Request) -> Result<C, Refusal> {
    C::decode(&request.body, request.version).map_err(Refusal::Malformed)
}

/// Writes an answer.
///
/// An answer that its version cannot say is a mistake of the handler, but a client chose the version:
/// it costs that client its connection, not everybody the process.
pub(crate) fn respond<M: Message>(message: &M, version: i16, outcome: Outcome) -> HandlerResult {
    written(message, version, outcome).map(Reply::Now)
}

/// Writes an answer that comes later, as [`respond`] does.
pub(crate) fn respond_later<M: Message>(
    message: &M,
    version: i16,
    outcome: Outcome,
) -> DeferredReply {
    match written(message, version, outcome) {
        Ok(response) => DeferredReply::Response(response),
        Err(refusal) => DeferredReply::Close(refusal),
    }
}

fn written<M: Message>(message: &M, version: i16, outcome: Outcome) -> Result<Response, Refusal> {
    match message.encode_response(version) {
        Ok(body) => {
            let response = Response::from(body.into_bytes()).with_outcome(outcome);
            Ok(if M::begins_with_throttle(version) {
                response.with_leading_throttle_time()
            } else {
                response
            })
        }
        Err(error) => {
            tracing::error!(api = M::KEY.api().name, version, %error, "a response cannot be encoded");
            Err(Refusal::NoResponse(ErrorCode::UnknownServerError))
        }
    }
}

/// Says whether an answer counts as failed, by its error codes.
pub(crate) fn outcome(codes: impl IntoIterator<Item = i16>) -> Outcome {
    let failed = codes.into_iter().find(|&code| code != 0);
    failed.map_or(Outcome::Served, Outcome::Failed)
}
