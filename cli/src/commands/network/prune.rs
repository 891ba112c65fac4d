//! `orca network prune`.

use api::network::PruneRequest;
use client::networks;

use super::warn;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{format, prompt};
use crate::{clock, docker_config};

/// Arguments of `orca network prune`.
#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Provide filter values: until=TIME, label=KEY[=VALUE], label!=KEY[=VALUE]
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes unused networks after prompting for confirmation.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let filters = docker_config::prune_filters(&args.filter, true)?;
    let request = prune_request(&clock::resolve_until(&filters)?)?;
    if !args.force {
        let which = "all custom networks not used by at least one container.";
        prompt::confirm_pruning("network", which, &filters)?;
    }
    let mut client = Client::connect(host).await?;
    prune_now(&mut client, request).await
}

/// Removes unused local and cluster networks without prompting, and prints their names.
pub async fn prune_now(client: &mut Client, request: PruneRequest) -> Result<()> {
    let names = networks::prune(client, request, warn).await?;
    format::write(&format::deleted("Networks", &names))
}

/// Builds a prune request from `--filter` values. Pass them through [`clock::resolve_until`] first.
pub fn prune_request(filters: &[String]) -> Result<PruneRequest> {
    Ok(networks::prune_request(filters)?)
}

#[cfg(test)]
mod tests {
    use api::network::LabelFilter;

    use super::*;

    #[test]
    fn parses_prune_filters() {
        let request = prune_request(&["label=a".into(), "label!=b=c".into()]).unwrap();
        let filter = |key: &str, value: Option<&str>, negate| LabelFilter {
            key: key.into(),
            value: value.map(Into::into),
            negate,
        };
        assert_eq!(request.labels, [filter("a", None, false), filter("b", Some("c"), true)]);
        assert!(prune_request(&clock::resolve_until(&["until=24h".into()]).unwrap()).unwrap().until.is_some());
        for bad in ["until=soon", "name=x", "driver=bridge"] {
            assert!(prune_request(&[bad.into()]).is_err(), "{bad}");
        }
    }
}
