//! `orca context`: manages named daemon endpoints.

mod archive;
mod create;
mod inspect;
mod list;
mod remove;
mod update;
mod use_context;

use clap::Subcommand;

use crate::context::DEFAULT;
use crate::context::resolve::ConnectionOptions;
use crate::context::store::{Context, Store};
use crate::error::Result;
use crate::output::format;
use archive::{ExportArgs, ImportArgs, export_context, import_context};
use create::{CreateArgs, create};
use inspect::{InspectArgs, inspect_contexts};
use list::{ListArgs, list};
use remove::{RemoveArgs, remove};
use update::{UpdateArgs, update};
use use_context::{UseArgs, use_context};

/// Manage contexts
#[derive(Debug, Subcommand)]
pub enum ContextCommand {
    /// Create a context
    Create(CreateArgs),
    /// Write a context to a tar archive
    Export(ExportArgs),
    /// Import a context from a tar archive
    Import(ImportArgs),
    /// Show the details of contexts
    Inspect(InspectArgs),
    /// List contexts
    #[command(alias = "list")]
    Ls(ListArgs),
    /// Remove contexts
    #[command(alias = "remove")]
    Rm(RemoveArgs),
    /// Show which context is in use
    Show,
    /// Update a context
    Update(UpdateArgs),
    /// Set the current context
    Use(UseArgs),
}

/// Runs an `orca context` subcommand.
pub async fn run(options: &ConnectionOptions, command: ContextCommand) -> Result<()> {
    let store = Store::open(options.config.clone());
    match command {
        ContextCommand::Create(args) => create(&store, options, args),
        ContextCommand::Update(args) => update(&store, args),
        ContextCommand::Export(args) => export_context(&store, options, args),
        ContextCommand::Import(args) => import_context(&store, args),
        ContextCommand::Inspect(args) => inspect_contexts(&store, options, args).await,
        ContextCommand::Ls(args) => list(&store, options, args),
        ContextCommand::Rm(args) => remove(&store, options, args),
        ContextCommand::Show => format::write(&format!("{}\n", options.effective_context(&store.current()?))),
        ContextCommand::Use(args) => use_context(&store, args),
    }
}

/// Prints the context name to stdout and a confirmation to stderr, as Docker does.
fn print_success(name: &str, what: &str) -> Result<()> {
    format::write(&format!("{name}\n"))?;
    eprintln!("{what} {name:?}");
    Ok(())
}

/// Looks up a context by name. For the default context, an address from `--host` or the environment replaces the
/// default address.
fn find(store: &Store, options: &ConnectionOptions, name: &str) -> Result<Context> {
    let context = store.get(name)?;
    match options.host.as_ref().or(options.environment_host.as_ref()).filter(|_| name == DEFAULT) {
        Some(host) => Ok(Context { host: host.clone(), ..context }),
        None => Ok(context),
    }
}
