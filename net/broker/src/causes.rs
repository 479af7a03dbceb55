//! Formats an error with its chain of causes.

use std::error::Error;

/// Formats an error and its causes as one line.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        text.push_str(": ");
        text.push_str(&error.to_string());
        cause = error.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[test]
    fn causes_are_joined_in_one_line() {
        #[derive(Debug, thiserror::Error)]
        #[error("cannot open the log")]
        struct OpenError(#[from] io::Error);

        let failure = OpenError(io::Error::other("disk error"));
        assert_eq!(with_causes(&failure), "cannot open the log: disk error");
    }
}
