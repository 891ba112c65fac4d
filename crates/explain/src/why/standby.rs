//! Explains the standby copies of a service's volumes.

use docker_types::convert::human;
use model::{Node, Service, Standby, Timestamp};

use super::Explainer;

pub(crate) fn utc(at: Timestamp) -> String {
    model::rfc3339::format_utc(at.unix_seconds(), 0)
}

impl Explainer<'_> {
    pub(super) fn describe_standbys(&self, service: &Service) -> Vec<String> {
        let own = self.state.standbys().filter(|standby| standby.services.contains(&service.spec.name));
        own.take(self.limit).flat_map(|standby| self.standby(standby)).collect()
    }

    /// Describes the node and age of a standby copy, what is wrong with it, and the last failover.
    pub fn standby(&self, standby: &Standby) -> Vec<String> {
        let names = standby.names();
        let holder = standby.holder().map(|id| self.state.node(id).map_or_else(|| id.to_string(), Node::name));
        let mut lines = vec![match (holder, standby.newest()) {
            (None, _) => format!("Volume {names} has no standby copy."),
            (Some(holder), None) => format!("Volume {names} has no complete standby copy on {holder} yet."),
            (Some(holder), Some(copy)) => format!(
                "Volume {names} has a {}standby copy on {holder} from {} ({}).",
                if standby.is_stale(self.leader_time) { "stale " } else { "" },
                human::ago(copy.report.as_of, self.leader_time).to_lowercase(),
                utc(copy.report.as_of),
            ),
        }];

        lines.extend(standby.error().map(|error| format!("The standby needs attention: {error}.")));
        lines.extend(standby.last_failover.as_ref().map(|last| {
            let how = if last.is_automatic { "failed over" } else { "was promoted" };
            let [at, as_of] = [last.at, last.as_of].map(utc);
            format!("Volume {names} {how} from {} to {} at {at}, with the data of {as_of}.", last.from, last.to)
        }));
        lines
    }
}
