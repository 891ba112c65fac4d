//! `orca compose version`.

use clap::Args;

use crate::error::Result;
use crate::output::format;

/// Arguments of `orca compose version`.
#[derive(Debug, Args)]
pub struct VersionArgs {
    /// Show only the version number
    #[arg(long)]
    short: bool,
    /// Output format: pretty or json
    #[arg(short, long, default_value = "pretty", value_parser = ["pretty", "json"])]
    format: String,
}

/// Prints the release of Docker Compose that Orca implements, because tools compare it with a minimum.
pub fn version(args: &VersionArgs) -> Result<()> {
    let version = model::compose_label::IMPLEMENTED_VERSION;
    format::write(&match (args.short, args.format.as_str()) {
        (true, _) => format!("{version}\n"),
        (false, "json") => format!("{}\n", serde_json::json!({ "version": format!("v{version}") })),
        (false, _) => format!("Orca Compose version v{version}+orca.{}\n", env!("CARGO_PKG_VERSION")),
    })
}
