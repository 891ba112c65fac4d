//! `orca network prune`.

use api::control::RemoveNetworkRequest;
use api::network::{LabelFilter, PruneRequest};
use api::types::LocalNetwork;
use model::Timestamp;
use model::filter::PruneFilter;
use tonic::Code;

use super::{flag_error, overlay};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::{format, terminal};
use crate::{clock, docker_config};

/// Arguments of `orca network prune`.
#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Provide filter values: until=TIME, label=KEY[=VALUE], label!=KEY[=VALUE]
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes unused networks after prompting for confirmation.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let filters = docker_config::prune_filters(&args.filter, true)?;
    let request = prune_request(&clock::resolve_until(&filters)?)?;
    if !args.force {
        let which = "all custom networks not used by at least one container.";
        terminal::confirm_pruning("network", which, &filters)?;
    }
    let mut client = Client::connect(host).await?;
    prune_now(&mut client, request).await
}

/// Removes unused local and cluster networks without prompting, and prints their names.
pub async fn prune_now(client: &mut Client, request: PruneRequest) -> Result<()> {
    let mut names = client.networks.prune_networks(request.clone()).await?.into_inner().names;
    let standalone =
        overlay::list_or_warn(client).await.into_iter().filter(|network| network.stack.as_deref() == Some(""));
    let matches_filter = |network: &LocalNetwork| request.matches(Timestamp(network.created_at), &network.labels);
    for LocalNetwork { id, name, .. } in standalone.filter_map(|network| network.network).filter(matches_filter) {
        match client.control.remove_network(RemoveNetworkRequest { network: id, wait: false }).await {
            Ok(_) => names.push(name),
            // The network is in use, or another client has already removed it.
            Err(status) if [Code::FailedPrecondition, Code::NotFound].contains(&status.code()) => {}
            Err(status) => return Err(status.into()),
        }
    }
    names.sort();
    format::write(&format::deleted("Networks", &names))
}

/// Builds a prune request from `--filter` values. Pass them through [`clock::resolve_until`] first.
pub fn prune_request(filters: &[String]) -> Result<PruneRequest> {
    let label_filter = |label: &str, negate| {
        let (key, value) = label.split_once('=').map_or((label, None), |(key, value)| (key, Some(value)));
        LabelFilter { key: key.to_owned(), value: value.map(str::to_owned), negate }
    };
    let mut request = PruneRequest::default();
    for text in filters {
        match PruneFilter::parse(text).map_err(|error| flag_error("--filter", text, &error.to_string()))? {
            PruneFilter::Until(time) => request.until = Some(time.0),
            PruneFilter::Label(label) => request.labels.push(label_filter(&label, false)),
            PruneFilter::NotLabel(label) => request.labels.push(label_filter(&label, true)),
        }
    }
    Ok(request)
}

#[cfg(test)]
mod tests {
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
