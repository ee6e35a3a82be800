//! `flaredb generate`: shell completions and manual pages, made from the definition of the command line.

use std::{io::Write, path::PathBuf};

use anyhow::Context;
use clap::{CommandFactory, Subcommand};

use super::Cli;

#[derive(Debug, Subcommand)]
pub enum GenerateVerb {
    /// Prints the completion script for a shell.
    Completions {
        /// The shell to print the completion script for.
        shell: clap_complete::Shell,
    },
    /// Writes a manual page for each command.
    Man {
        /// The directory for the pages. It is made if it is missing.
        #[arg(long, value_name = "DIR")]
        out: PathBuf,
    },
}

pub fn run(verb: GenerateVerb) -> anyhow::Result<()> {
    match verb {
        GenerateVerb::Completions { shell } => {
            // Generate the script in memory, because `clap_complete` would panic on a failed write to standard output.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "flaredb", &mut script);
            match std::io::stdout().write_all(&script) {
                Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => Err(error.into()),
                _ => Ok(()),
            }
        }
        GenerateVerb::Man { out } => std::fs::create_dir_all(&out)
            .and_then(|()| clap_mangen::generate_to(Cli::command(), &out))
            .with_context(|| format!("the manual pages cannot be written to {}", out.display())),
    }
}
