//! The scrubber, which reads every segment of a store once per period.
//!
//! Followers never read their logs, and consumers rarely read old records. Without the scrubber,
//! damage would go unnoticed until the other copies have failed too.

mod findings;
mod pace;
mod pass;
mod progress;
mod saved;

pub use findings::{keep_findings, logs_with_findings, tidy_findings};
pub use pace::ScrubberOptions;
pub use pass::run_scrubber;
pub use saved::SavedScrubs;
