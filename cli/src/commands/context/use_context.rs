//! `orca context use`.

use clap::Args;

use super::print_success;
use crate::context::resolve;
use crate::context::store::Store;
use crate::error::Result;

/// Arguments of `orca context use`.
#[derive(Debug, Args)]
pub struct UseArgs {
    /// Context name
    name: String,
}

pub fn use_context(store: &Store, args: UseArgs) -> Result<()> {
    store.get(&args.name)?;
    store.set_current(&args.name)?;
    if let Some(variable) = resolve::overriding_variable() {
        eprintln!("orca: {variable} is set and overrides the current context; unset it to use {}", args.name);
    }
    print_success(&args.name, "Current context is now")
}
