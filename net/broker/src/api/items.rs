//! Requests whose items succeed or fail separately.

use std::collections::BTreeSet;

use types::ErrorCode;

/// An error code and its message.
pub(crate) type Failure = (ErrorCode, String);

/// Returns the fields in which a response reports a result.
pub(crate) fn code_and_message<T>(result: Result<T, Failure>) -> (i16, Option<String>) {
    result.map_or_else(|(code, text)| (code.code(), Some(text)), |_| (0, None))
}

/// Returns the names that occur more than once.
pub(crate) fn repeated<T: Ord + Copy>(names: impl Iterator<Item = T>) -> BTreeSet<T> {
    let mut seen = BTreeSet::new();
    names.filter(|&name| !seen.insert(name)).collect()
}

/// Pairs each valid item with its result. `executed` has one result for each of them, or the
/// failure of them all.
pub(crate) fn merge<P, T, E: Clone>(
    parsed: Vec<Result<P, E>>,
    executed: Result<Vec<T>, E>,
) -> impl Iterator<Item = Result<(P, T), E>> {
    let mut executed = executed.map(Vec::into_iter);
    parsed.into_iter().map(move |parsed| {
        let parsed = parsed?;
        let results = executed.as_mut().map_err(|failure| failure.clone())?;
        Ok((parsed, results.next().expect("one result per valid item")))
    })
}
