//! `riverrun generate`: completions and manual pages, from the definitions that the command line is parsed by.

use std::path::Path;

use clap::{Command, CommandFactory as _};
use clap_mangen::Man;

use super::args::{Args, Generate};
use super::failure::Failure;
use super::stdout::Stdout;

/// Generates one of them.
pub(super) fn run(command: &Generate) -> Result<(), Failure> {
    match command {
        Generate::Completions { shell } => {
            let mut script = Vec::new();
            clap_complete::generate(*shell, &mut shown(), "riverrun", &mut script);
            let mut stdout = Stdout::open()?;
            stdout.write(&script)?;
            stdout.flush()?;
        }
        Generate::Man { folder } => {
            std::fs::create_dir_all(folder)?;
            let mut command = Args::command().disable_help_subcommand(true);
            command.build();
            write_pages(&command, folder)?;
        }
    }
    Ok(())
}

/// Returns the command line without hidden subcommands, which completions would offer.
fn shown() -> Command {
    let all = Args::command();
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
