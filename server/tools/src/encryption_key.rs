//! The flags that name the master key of a data directory.

use std::path::PathBuf;

use clap::Args;
use platform::key_source::KeySource;

/// Flags of the commands that open a data directory, other than `start`.
#[derive(Args, Clone, Debug, Default)]
pub struct EncryptionKeyOptions {
    /// The file with the master key that encrypts the data: 64 hexadecimal digits.
    #[arg(long, value_name = "FILE")]
    pub encryption_key_file: Option<PathBuf>,
    /// A shell command that prints the master key.
    #[arg(long, value_name = "COMMAND", conflicts_with = "encryption_key_file")]
    pub encryption_key_command: Option<String>,
}

impl EncryptionKeyOptions {
    /// Returns the source that the flags name, if any.
    pub fn source(&self) -> anyhow::Result<Option<KeySource>> {
        KeySource::from_flags(self.encryption_key_file.clone(), self.encryption_key_command.clone())
    }
}
