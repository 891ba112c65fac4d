//! The `orca container prune` command.

use api::node::{Container, ListContainersRequest, RecordContainerPruneRequest, RemoveContainerRequest};
use clap::Args;
use docker_api::convert::summary;
use model::Timestamp;
use model::filter::{self, FilterError};

use super::compose_owned;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, human, terminal};
use crate::{clock, docker_config};

/// Arguments of `orca container prune`.
#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Do not prompt for confirmation
    #[arg(short, long)]
    force: bool,
    /// Provide filter values: until=TIME, label=KEY[=VALUE], label!=KEY[=VALUE]
    #[arg(long, value_name = "FILTER")]
    filter: Vec<String>,
}

/// The conditions that a container must meet to be pruned.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PruneFilter {
    /// Matches only containers created before this time.
    until: Option<Timestamp>,
    /// Labels that a container must have.
    labels: Vec<String>,
    /// Labels that a container must not have.
    not_labels: Vec<String>,
}

impl PruneFilter {
    /// Parses `--filter` values. Pass them through [`clock::resolve_until`] first.
    pub fn parse(filters: &[String]) -> Result<Self> {
        let mut criteria = Self::default();
        for text in filters {
            let invalid =
                |error: FilterError| Error::Flag { flag: "--filter", value: text.clone(), reason: error.to_string() };
            match filter::PruneFilter::parse(text).map_err(invalid)? {
                filter::PruneFilter::Until(time) => criteria.until = Some(time),
                filter::PruneFilter::Label(label) => criteria.labels.push(label),
                filter::PruneFilter::NotLabel(label) => criteria.not_labels.push(label),
            }
        }
        Ok(criteria)
    }

    /// Returns whether a container is stopped and matches the filter.
    pub fn matches(&self, container: &Container) -> bool {
        let labelled = |label: &String| filter::has_label(&container.labels, label);
        !summary::is_up(container)
            && self.until.is_none_or(|until| container.created_at < until.0)
            && self.labels.iter().all(labelled)
            && !self.not_labels.iter().any(labelled)
    }
}

/// Removes stopped containers.
pub async fn prune(host: &DaemonTarget, args: PruneArgs) -> Result<()> {
    let filters = docker_config::prune_filters(&args.filter, true)?;
    let criteria = PruneFilter::parse(&clock::resolve_until(&filters)?)?;
    if !args.force {
        terminal::confirm_pruning("container", "all stopped containers.", &filters)?;
    }
    let mut client = Client::connect(host).await?;
    let reclaimed = run(&mut client, &criteria).await?;
    format::write(&format!("Total reclaimed space: {}\n", human::total_size(reclaimed)))
}

/// Removes the matching containers and prints their IDs. Returns the total size of their writable layers in bytes.
pub async fn run(client: &mut Client, criteria: &PruneFilter) -> Result<u64> {
    let request = ListContainersRequest { all: true, size: true, ..ListContainersRequest::default() };
    let containers = client.node.list_containers(request).await?.into_inner().containers;
    let (mut removed, mut reclaimed) = (Vec::new(), 0);
    match compose_owned::prune(client, containers.iter().filter(|container| criteria.matches(container))).await {
        Ok(pruned) => {
            reclaimed += pruned.iter().filter_map(|container| container.size_rw).sum::<u64>();
            removed.extend(pruned.into_iter().map(|container| container.id.clone()));
        }
        // Without a manager, the CLI cannot determine which service containers will be restarted.
        Err(error) => eprintln!("orca: skipping containers that belong to services: {error}"),
    }
    let standalone = containers.into_iter().filter(|container| container.task.is_none());
    for container in standalone.filter(|container| criteria.matches(container)) {
        let remove = RemoveContainerRequest { container: container.id.clone(), force: false, volumes: false };
        match client.node.remove_container(remove).await {
            Ok(_) => {
                reclaimed += container.size_rw.unwrap_or(0);
                removed.push(container.id);
            }
            // Another client started or removed the container in the meantime.
            Err(status) => eprintln!("orca: cannot remove {}: {}", container.name, status.message()),
        }
    }
    format::write(&format::deleted("Containers", &removed))?;
    client.node.record_container_prune(RecordContainerPruneRequest { reclaimed }).await?;
    Ok(reclaimed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::types::{ContainerPhase, ContainerStatus};

    #[test]
    fn prunes_only_stopped_matching_containers() {
        let mut status = ContainerStatus::default();
        status.set_phase(ContainerPhase::Exited);
        let labels = [("tier", "front")].map(|(key, value)| (key.to_owned(), value.to_owned()));
        let container =
            Container { status: Some(status), labels: labels.into(), created_at: 50, ..Container::default() };
        let is_match = |filters: &[&str]| {
            let filters: Vec<String> = filters.iter().map(|filter| (*filter).to_owned()).collect();
            PruneFilter::parse(&clock::resolve_until(&filters).unwrap()).unwrap().matches(&container)
        };
        assert!(
            is_match(&[])
                && is_match(&["label=tier"])
                && is_match(&["label=tier=front", "label!=x"])
                && is_match(&["until=1"])
        );
        assert!(!is_match(&["label=tier=back"]) && !is_match(&["label!=tier"]) && !is_match(&["until=1970-01-01Z"]));
        assert!(!is_match(&["until=0"]), "0 is the Unix epoch");
        let mut running = container.clone();
        running.status.as_mut().unwrap().set_phase(ContainerPhase::Paused);
        assert!(!PruneFilter::default().matches(&running));
        assert!(PruneFilter::parse(&["colour=red".into()]).is_err());
    }
}
