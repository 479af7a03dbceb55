//! Options of `compare`.

use std::path::PathBuf;

use clap::Args;

/// Options of `compare`.
#[derive(Clone, Debug, Args)]
pub(crate) struct Compare {
    /// Results to compare, one line of JSON per run
    pub(crate) a: PathBuf,
    /// Reference results, in the same order
    pub(crate) b: PathBuf,
    /// The field to compare, as a JSON pointer such as /broker/cpu_s_per_gib
    #[arg(long, value_name = "POINTER")]
    pub(crate) field: String,
    /// A title for the comparison
    #[arg(long)]
    pub(crate) title: Option<String>,
    /// Print the comparison as one line of JSON
    #[arg(long)]
    pub(crate) json: bool,
}
