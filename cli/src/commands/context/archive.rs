//! `orca context export|import`.

use std::path::PathBuf;

use clap::Args;

use super::{find, print_success};
use crate::context::archive;
use crate::context::resolve::ConnectionOptions;
use crate::context::store::Store;
use crate::error::Result;

/// Arguments of `orca context export`.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Context name
    name: String,
    /// File to write, or - for STDOUT (default: NAME.dockercontext, unless the context has a private key)
    file: Option<PathBuf>,
}

pub fn export_context(store: &Store, options: &ConnectionOptions, args: ExportArgs) -> Result<()> {
    archive::export(&find(store, options, &args.name)?, args.file)
}

/// Arguments of `orca context import`.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Replace the context if it exists
    #[arg(long)]
    replace: bool,
    /// Name for the imported context
    name: String,
    /// File to read, a directory from `orca user create`, or - for STDIN
    file: PathBuf,
}

pub fn import_context(store: &Store, args: ImportArgs) -> Result<()> {
    let context = archive::import(&args.name, &args.file)?;
    if args.replace {
        store.update(&context)?;
    } else {
        store.add(&context)?;
    }
    print_success(&args.name, "Successfully imported context")
}
