//! The sentences of a verdict, and the forms that keep it short.

use std::fmt;

use perf::terminal::one_line;
use serde::{Serialize, Serializer};

use crate::observations::Finding;

/// A verdict on one line has at most this many sentences, besides the count of those left out.
const SENTENCES_MAX: usize = 3;

/// The conclusion of a run and its findings, with the most serious first.
#[derive(Clone, Debug, Default)]
pub(crate) struct Verdict {
    sentences: Vec<Sentence>,
    is_comparison: bool,
}

#[derive(Clone, Debug)]
struct Sentence {
    text: String,
    /// A finding may be left out, because the result lists it too.
    is_finding: bool,
}

impl Verdict {
    pub(crate) fn of_comparison() -> Self {
        Self {
            sentences: Vec::new(),
            is_comparison: true,
        }
    }

    pub(crate) fn claim(&mut self, text: String) {
        self.sentences.push(Sentence {
            text,
            is_finding: false,
        });
    }

    pub(crate) fn reason(&mut self, finding: &Finding) {
        let text = format!("{}.", finding.text);
        self.sentences.push(Sentence {
            text,
            is_finding: true,
        });
    }

    pub(crate) fn unless_empty(self) -> Option<Self> {
        (!self.sentences.is_empty()).then_some(self)
    }

    /// Returns the claims and the most serious findings.
    pub(crate) fn short(&self) -> String {
        let findings = self.sentences.iter().filter(|it| it.is_finding).count();
        let claims = self.sentences.len() - findings;
        let room = SENTENCES_MAX.saturating_sub(claims).max(1);
        let mut seen = 0;
        let shown = self.sentences.iter().filter(|it| {
            seen += usize::from(it.is_finding);
            !it.is_finding || seen <= room
        });
        let shown = shown
            .map(|it| it.text.as_str())
            .collect::<Vec<_>>()
            .join(" ");
        match findings.saturating_sub(room) {
            0 => shown,
            1 => format!("{shown} There is 1 more finding."),
            more => format!("{shown} There are {more} more findings."),
        }
    }

    /// Returns every sentence, for a page that lays them out itself.
    pub(super) fn whole(&self) -> String {
        self.texts().collect::<Vec<_>>().join(" ")
    }

    /// Returns a heading, and then one line for each sentence that is not in it. The findings of a
    /// comparison start with the name of their side, and so read better as a list.
    pub(super) fn lines(&self) -> Vec<String> {
        if self.is_comparison || self.sentences.len() > SENTENCES_MAX {
            self.texts().map(str::to_owned).collect()
        } else {
            vec![self.whole()]
        }
    }

    fn texts(&self) -> impl Iterator<Item = &str> {
        self.sentences.iter().map(|it| it.text.as_str())
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<_> = self.lines().iter().map(|it| one_line(it)).collect();
        f.write_str(&lines.join("\n  - "))
    }
}

impl Serialize for Verdict {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.short())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observations::Effect;

    #[test]
    fn a_long_verdict_keeps_its_claim_and_lists_or_counts_the_rest() {
        let finding = |text: &str| Finding {
            kind: "",
            effect: Effect::Note,
            text: text.to_owned(),
        };
        let mut verdict = Verdict::default();
        verdict.reason(&finding("A"));
        verdict.reason(&finding("B"));
        let mut short = verdict.clone();
        short.claim("Claim.".to_owned());
        assert_eq!([short.short(), short.to_string()], ["A. B. Claim."; 2]);
        verdict.reason(&finding("C"));
        verdict.claim("Claim.".to_owned());
        verdict.reason(&finding("D"));
        assert_eq!(verdict.short(), "A. B. Claim. There are 2 more findings.");
        assert_eq!(
            verdict.to_string(),
            "A.\n  - B.\n  - C.\n  - Claim.\n  - D."
        );
    }
}
