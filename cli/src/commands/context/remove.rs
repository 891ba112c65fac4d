//! `orca context rm`.

use clap::Args;

use crate::context::resolve::ConnectionOptions;
use crate::context::store::Store;
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca context rm`.
#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Remove the context even if it is in use
    #[arg(short, long)]
    force: bool,
    /// Context names
    #[arg(required = true)]
    names: Vec<String>,
}

pub fn remove(store: &Store, options: &ConnectionOptions, args: RemoveArgs) -> Result<()> {
    let in_use = options.effective_context(&store.current()?);
    let mut failures = 0;
    for name in &args.names {
        let result = match name == &in_use && !args.force {
            true => Err(Error::Unsupported {
                what: format!("removing the current context {name:?}"),
                instead: "switch to another context with `orca context use default`, or use --force".into(),
            }),
            false => match store.remove(name) {
                Err(Error::NotFound { .. }) if args.force => Ok(()),
                removed => removed,
            },
        };

        match result {
            Ok(()) => format::write(&format!("{name}\n"))?,
            Err(error) => {
                failures += 1;
                eprintln!("orca: {error}");
            }
        }
    }
    if failures == 0 { Ok(()) } else { Err(Error::Exit(1)) }
}
