//! `riverrun generate`: completions and manual pages, from the definitions that the command line is parsed by.

use std::path::{Path, PathBuf};

use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;

use crate::failure::Failure;
use crate::output::Stdout;

/// Generates one of them.
pub(crate) fn run(command: &Generate, root: Command) -> Result<(), Failure> {
    match command {
        Generate::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut shown(&root), "riverrun", &mut script);
            let mut stdout = Stdout::open()?;
            stdout.write(&script)?;
            stdout.flush()?;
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

/// Returns the command line without hidden subcommands, which completions would offer.
fn shown(all: &Command) -> Command {
    let shown = all.get_subcommands().filter(|it| !it.is_hide_set());
    Command::new("riverrun")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommands(shown.cloned())
}

/// Writes the page of a command and those of its subcommands.
fn write_pages(command: &Command, folder: &Path) -> std::io::Result<()> {
    // Without a date, or with an empty one, the other fields of the footer change places.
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

/// `riverrun generate`
#[derive(Debug, clap::Subcommand)]
pub(crate) enum Generate {
    /// Print the completions for a shell
    Completions {
        /// The shell
        #[arg(value_enum)]
        shell: Shell,
    },
    /// Write a manual page for each subcommand
    Man {
        /// The folder to write them to
        #[arg(value_name = "DIR")]
        folder: PathBuf,
    },
}
