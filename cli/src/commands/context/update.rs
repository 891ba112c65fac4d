//! `orca context update`.

use clap::Args;

use super::create::parse_endpoint;
use super::print_success;
use crate::context::store::Store;
use crate::error::Result;

/// Arguments of `orca context update`.
#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// Description of the context
    #[arg(long)]
    description: Option<String>,
    /// Daemon endpoint: host=unix://PATH, host=ssh://[USER@]HOST[:PORT], or
    /// host=tcp://HOST[:PORT],ca=FILE,cert=FILE,key=FILE
    #[arg(long, value_name = "KEY=VALUE,...")]
    docker: Vec<String>,
    /// Context name
    name: String,
}

pub fn update(store: &Store, args: UpdateArgs) -> Result<()> {
    let mut context = store.get(&args.name)?;
    if let Some(description) = args.description {
        context.description = description;
    }
    if let Some(endpoint) = parse_endpoint(&args.docker)? {
        (context.host, context.tls) = endpoint;
        // Any address but that of a known manager may belong to another cluster.
        context.cluster = context.cluster.take().filter(|cluster| cluster.managers.contains(&context.host));
        if let Some(cluster) = &mut context.cluster {
            cluster.managers.retain(|manager| *manager != context.host);
        }
    }
    store.update(&context)?;
    print_success(&args.name, "Successfully updated context")
}
