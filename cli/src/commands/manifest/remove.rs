//! `orca manifest rm`.

use clap::Args;

use super::store;
use crate::error::{Error, Result};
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
    if missing.is_empty() { Ok(()) } else { Err(Error::Multiple(missing.join("\n"))) }
}
