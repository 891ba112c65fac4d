//! `orca volume prune`.

use api::node::PruneVolumesRequest;
use clap::Args;
use client::volumes;
use docker_types::filters::Filters;

use crate::client::{Client, DaemonTarget};
use crate::docker_config;
use crate::error::{Error, Result};
use crate::output::{format, prompt};

/// Arguments of `orca volume prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Also remove unused volumes that have a name
    #[arg(short, long)]
    all: bool,
    /// Provide filter values: label=KEY[=VALUE], label!=KEY[=VALUE], all=true
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Skip the confirmation
    #[arg(short, long)]
    force: bool,
}

/// Removes unused volumes after prompting for confirmation.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let filters = docker_config::prune_filters(&args.filter, false)?;
    let request = prune_request(args.all, &filters)?;
    if !args.force {
        let which = if request.all { "all local volumes" } else { "anonymous local volumes" };
        let warning = format!("{which} not used by at least one container.");
        prompt::confirm_pruning("volume", &warning, &filters)?;
    }
    let mut client = Client::connect(host).await?;
    let reclaimed = prune_now(&mut client, request).await?;
    format::print_reclaimed(reclaimed)
}

/// Removes unused volumes without prompting and prints their names. Returns the number of bytes reclaimed.
pub async fn prune_now(client: &mut Client, request: PruneVolumesRequest) -> Result<u64> {
    let reply = volumes::prune(client, request).await?;
    format::write(&format::deleted("Volumes", &reply.removed))?;
    Ok(reply.reclaimed)
}

/// Builds a prune request from `--all` and the `--filter` flags.
pub fn prune_request(all: bool, filters: &[String]) -> Result<PruneVolumesRequest> {
    let filters = Filters::parse(filters, volumes::PRUNE_FILTERS)?;
    let switch = filters.bool_value("all")?;
    if all && switch.is_some() {
        let reason = "conflicting options: cannot specify both --all and --filter all".into();
        return Err(Error::Flag { flag: "--filter", value: "all".into(), reason });
    }
    Ok(volumes::prune_request(switch.unwrap_or(all), &filters))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_all_and_label_filters() {
        let request = |all, filters: &[&str]| {
            prune_request(all, &filters.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>())
        };
        assert!(!request(false, &[]).unwrap().all);
        assert!(request(true, &[]).unwrap().all);
        assert!(request(false, &["all=1"]).unwrap().all);

        let found = request(false, &["label=a=1", "label=b", "label!=c=1", "label!=c=2"]).unwrap();
        assert_eq!(
            (found.labels, found.without_labels),
            (vec!["a=1".into(), "b".into()], vec!["c=1".into(), "c=2".into()])
        );

        for bad in [&["until=1h"][..], &["all=perhaps"], &["all"]] {
            assert!(request(false, bad).is_err(), "{bad:?}");
        }
        assert!(request(true, &["all=true"]).is_err());
    }
}
