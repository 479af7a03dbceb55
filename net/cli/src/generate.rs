//! `riverrun generate`: generates shell completions and man pages from the clap definitions.

use std::path::{Path, PathBuf};

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::failure::Failure;
use crate::output::print;

pub(crate) fn run(command: &Generate, root: Command) -> Result<(), Failure> {
    match command {
        Generate::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut without_hidden(&root), "riverrun", &mut script);
            print(String::from_utf8(script)?)?;
        }
        Generate::Man { folder } => {
            std::fs::create_dir_all(folder)?;
            let mut command = root.disable_help_subcommand(true);
            command.build();
            write_pages(&command, folder)?;
        }
    }
    Ok(())
}

/// Returns the command without its hidden subcommands, which completions would otherwise offer.
fn without_hidden(all: &Command) -> Command {
    let visible = all.get_subcommands().filter(|it| !it.is_hide_set());
    Command::new("riverrun")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommands(visible.cloned())
}

/// Writes the man pages of a command and its subcommands.
fn write_pages(command: &Command, folder: &Path) -> std::io::Result<()> {
    // A missing or empty date would shift the other fields of the footer.
    let page = Man::new(command.clone())
        .date(" ")
        .source(concat!("riverrun ", env!("CARGO_PKG_VERSION")))
        .manual("riverrun");
    page.generate_to(folder)?;
    for subcommand in command.get_subcommands().filter(|it| !it.is_hide_set()) {
        write_pages(subcommand, folder)?;
    }
    Ok(())
}

/// Subcommands of `riverrun generate`.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Generate {
    /// Print a shell completion script
    Completions {
        /// The shell
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Write a man page for each subcommand
    Man {
        /// The output directory
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}
