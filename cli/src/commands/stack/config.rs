//! `orca stack config`.

use std::path::PathBuf;

use crate::commands::compose::canonical_yaml;
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca stack config`.
#[derive(Debug, clap::Args)]
pub struct ConfigArgs {
    /// Path to a Compose file, or "-" to read from stdin; later files override earlier ones
    #[arg(short, long, value_name = "FILE", required = true, value_delimiter = ',')]
    compose_file: Vec<PathBuf>,
    /// Skip interpolation and output only merged config
    #[arg(long)]
    skip_interpolation: bool,
}

/// Prints the Compose configuration after merging and interpolation.
pub fn config(args: ConfigArgs) -> Result<()> {
    format::write(&canonical_yaml(args.compose_file, args.skip_interpolation)?)
}
