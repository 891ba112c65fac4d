//! `orca kube convert`.

use compose::kubernetes;
use kube::Release;

use super::manifests::{ManifestArgs, relocate};
use crate::error::Result;
use crate::output::format;
use crate::output::reporter::StderrReporter;

const HEADER: &str = "# Converted from Kubernetes manifests, for `plan --stack` and `stack deploy`.\n";

/// Arguments of `orca kube convert`.
#[derive(Debug, clap::Args)]
pub struct ConvertArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
    /// Include the values of Secrets, in base64
    #[arg(long)]
    show_secrets: bool,
}

/// Prints the Compose file, after checking that it is a valid stack. Needs no daemon.
pub fn convert(args: &ConvertArgs) -> Result<()> {
    let conversion = args.manifests.convert(&args.manifests.read()?, Release::Install)?;
    let checked = kubernetes::load(&StderrReporter, &conversion, "stack").and_then(|it| it.cluster_stack(false));
    checked.map_err(|error| relocate(&conversion, error.into()))?;

    format::write(&format!("{HEADER}{}", conversion.standalone_yaml(args.show_secrets)))
}
