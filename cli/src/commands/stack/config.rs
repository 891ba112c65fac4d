//! `orca stack config`.

use std::path::PathBuf;

use crate::commands::compose::canonical_yaml;
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca stack config`.
#[derive(Debug, clap::Args)]
pub struct ConfigArgs {
    /// Compose file, or "-" for standard input; later files override earlier ones
    #[arg(short, long, value_name = "FILE", required = true, value_delimiter = ',')]
    compose_file: Vec<PathBuf>,
    /// Merge the files, but leave variables as they are
    #[arg(long)]
    skip_interpolation: bool,
}

/// Prints the Compose configuration after merging and interpolation.
pub fn config(args: ConfigArgs) -> Result<()> {
    format::write(&canonical_yaml(args.compose_file, args.skip_interpolation)?)
}
