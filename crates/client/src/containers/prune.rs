//! Removes stopped containers.

use api::client::Connection;
use api::node::{Container, ListContainersRequest, RecordContainerPruneRequest};
use docker_types::convert::summary;
use docker_types::filters::InvalidFilter;
use model::Timestamp;
use model::filter::{self, FilterError};
use tonic::Status;

use super::{change, compose_owned};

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
    /// Parses `--filter` values. Pass them through [`filter::resolve_until`] first.
    pub fn parse(filters: &[String]) -> Result<Self, InvalidFilter> {
        let mut criteria = Self::default();
        for text in filters {
            let invalid = |error: FilterError| InvalidFilter { filter: text.clone(), reason: error.to_string() };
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

/// The outcome of a prune.
#[derive(Debug, Default)]
pub struct Pruned {
    /// The IDs of the removed containers.
    pub removed: Vec<String>,
    /// The total size of their writable layers in bytes.
    pub reclaimed: u64,
    /// Why matching containers were kept.
    pub warnings: Vec<String>,
}

/// Removes the stopped containers that match `criteria`, except those of swarm services.
pub async fn prune(client: &mut Connection, criteria: &PruneFilter) -> Result<Pruned, Status> {
    let request = ListContainersRequest { all: true, size: true, ..ListContainersRequest::default() };
    let containers = client.node.containers(request).await?;
    let (standalone, owned): (Vec<_>, Vec<_>) =
        containers.iter().filter(|it| criteria.matches(it)).partition(|it| it.task.is_none());
    let mut warnings = Vec::new();
    let mut removed = compose_owned::prune(client, &owned).await.unwrap_or_else(|error| {
        // Only a manager knows which service containers will be restarted.
        warnings.push(format!("skipping containers that belong to services: {error}"));
        Vec::new()
    });

    for container in standalone {
        match change::remove(client, container.id.clone(), false, false).await {
            Ok(()) => removed.push(container),
            // Another client started or removed the container in the meantime.
            Err(status) => warnings.push(format!("cannot remove {}: {}", container.name, status.message())),
        }
    }

    let reclaimed = removed.iter().filter_map(|container| container.size_rw).sum();
    client.node.record_container_prune(RecordContainerPruneRequest { reclaimed }).await?;
    Ok(Pruned { removed: removed.iter().map(|container| container.id.clone()).collect(), reclaimed, warnings })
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
            PruneFilter::parse(&filters).unwrap().matches(&container)
        };
        assert!(is_match(&[]));
        assert!(is_match(&["label=tier"]));
        assert!(is_match(&["label=tier=front", "label!=x"]));
        assert!(is_match(&["until=1"]));
        assert!(!is_match(&["label=tier=back"]));
        assert!(!is_match(&["label!=tier"]));
        assert!(!is_match(&["until=0"]), "0 is the Unix epoch");

        let mut running = container.clone();
        running.status.as_mut().unwrap().set_phase(ContainerPhase::Paused);
        assert!(!PruneFilter::default().matches(&running));
        assert!(PruneFilter::parse(&["colour=red".into()]).is_err());
    }
}
