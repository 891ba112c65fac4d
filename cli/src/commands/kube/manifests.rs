//! The flags that select and convert manifests.

use std::path::PathBuf;

use compose::kubernetes;
use kube::{Conversion, Input, Options, Release};

use crate::error::{Error, Result};
use crate::output::reporter::StderrReporter;

/// The flags of every `orca kube` command.
#[derive(Debug, clap::Args)]
pub struct ManifestArgs {
    /// File or directory with manifests, or "-" for standard input; can be repeated
    #[arg(short, long, alias = "filename", value_name = "PATH", required = true)]
    file: Vec<PathBuf>,
    /// Namespace of the objects that name none (default: default)
    #[arg(short, long, value_name = "NAME")]
    namespace: Option<String>,
    /// Use an existing overlay network instead of the stack's own
    #[arg(long, value_name = "NETWORK")]
    network: Option<String>,
    /// Host of the Ingress rules that name none (default: STACK.localhost)
    #[arg(long, value_name = "HOST")]
    ingress_host: Option<String>,
    /// Helm hooks to run: install, upgrade, none (default: install, or upgrade for a stack that has converged before)
    #[arg(long, value_enum, value_name = "KIND", hide_possible_values = true)]
    hooks: Option<Hooks>,
    /// Continue although NetworkPolicies are not enforced
    #[arg(long)]
    ignore_network_policies: bool,
    /// Continue without the custom resources
    #[arg(long)]
    ignore_custom_resources: bool,
    /// Continue although pods expect a Kubernetes API server
    #[arg(long)]
    ignore_api_access: bool,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Hooks {
    Install,
    Upgrade,
    None,
}

impl ManifestArgs {
    /// Reads the files.
    pub fn read(&self) -> Result<Vec<Input>> {
        Ok(kubernetes::read(&self.file, std::io::stdin().lock())?)
    }

    /// Converts the manifests and prints their warnings. `default` selects the hooks unless `--hooks` does.
    pub fn convert(&self, inputs: &[Input], default: Release) -> Result<Conversion> {
        let options = Options {
            namespace: self.namespace.clone(),
            network: self.network.clone(),
            ingress_host: self.ingress_host.as_deref().map(str::to_ascii_lowercase),
            release: self.hooks.map_or(default, |hooks| match hooks {
                Hooks::Install => Release::Install,
                Hooks::Upgrade => Release::Upgrade,
                Hooks::None => Release::WithoutHooks,
            }),
            ignore_network_policies: self.ignore_network_policies,
            ignore_custom_resources: self.ignore_custom_resources,
            ignore_api_access: self.ignore_api_access,
        };
        Ok(kubernetes::convert(&StderrReporter, inputs, &options)?)
    }
}

/// Makes an error about the converted document point at the Kubernetes objects.
pub fn relocate(conversion: &Conversion, error: Error) -> Error {
    let message = error.to_string();
    let relocated = conversion.relocate(&message);
    if relocated == message { error } else { Error::Compose(relocated) }
}
