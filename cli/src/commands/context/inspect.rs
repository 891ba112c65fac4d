//! `orca context inspect`.

use clap::Args;
use serde_json::json;

use super::find;
use crate::context::resolve::ConnectionOptions;
use crate::context::store::Store;
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca context inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Context names (default: the current context)
    names: Vec<String>,
}

pub async fn inspect_contexts(store: &Store, options: &ConnectionOptions, args: InspectArgs) -> Result<()> {
    let names = if args.names.is_empty() { vec![options.effective_context(&store.current()?)] } else { args.names };
    format::print_all(args.format.as_deref(), &names, async |name| {
        let context = find(store, options, name)?;
        let metadata = match context.description.is_empty() {
            true => json!({}),
            false => json!({ "Description": context.description }),
        };

        Ok(json!({
            "Name": context.name,
            "Metadata": metadata,
            "Endpoints": { "docker": { "Host": context.host, "SkipTLSVerify": false } },
            "TLSMaterial": context.tls.as_ref().map_or_else(
                || json!({}), |_| json!({ "docker": ["ca.pem", "cert.pem", "key.pem"] })),
            "Storage": { "MetadataPath": store.context_path(name), "TLSPath": "<IN MEMORY>" },
        }))
    })
    .await
}
