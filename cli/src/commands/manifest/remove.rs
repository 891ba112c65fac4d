//! `orca manifest rm`.

use clap::Args;

use super::store;
use crate::error::{Result, combine_errors};
use crate::registry::remote::parse;

/// Arguments of `orca manifest rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Names of the manifest lists
    #[arg(required = true)]
    lists: Vec<String>,
}

pub fn remove(args: &RemoveArgs) -> Result<()> {
    let mut missing = Vec::new();
    for list in &args.lists {
        let name = parse(list)?;
        if !store::remove(&name)? {
            missing.push(format!("No such manifest list: {}", name.familiar()));
        }
    }
    combine_errors(missing)
}
