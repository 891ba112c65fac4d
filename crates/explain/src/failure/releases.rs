//! Adds to a report what only the history of its stack knows. Pure.

use std::collections::BTreeMap;

use api::control::ReleaseSummary;
use api::types::ReleaseStatus;
use model::route_lookup::{find_route, loses_protection};
use model::{Release, Service};

use super::FailureReport;
use super::running::Revision;
use crate::snapshot::Snapshot;

impl FailureReport {
    /// Numbers what the services run, and names the way back. `history` ends with the release that has failed.
    pub(super) fn add_history(&mut self, history: &[ReleaseSummary]) {
        let Some(failed) = history.last() else { return };
        let last_good = history.iter().rfind(|it| it.status() == ReleaseStatus::Succeeded).map(|it| it.number);

        let is_undone = failed.status() == ReleaseStatus::RolledBack || !failed.kept.is_empty();
        for service in &mut self.services {
            service.release = match service.revision {
                Revision::None => None,
                Revision::Newest if !is_undone || failed.kept.contains(&service.name) => Some(failed.number),
                Revision::Newest | Revision::Earlier => last_good,
            };
        }

        for name in &failed.kept {
            self.notes.push(format!("The service {name} stays on the new version, which may have changed its data."));
        }
        if let Some(good) = last_good.filter(|_| failed.status() == ReleaseStatus::Paused) {
            self.next_step = format!("return to release {good}");
            self.next_command = format!("orca stack rollback {} {good}", failed.stack);
        }
    }

    /// Names the protected routes of the `failed` release whose requests are answered without its rules.
    pub(super) fn add_rules_not_in_force(&mut self, snapshot: &Snapshot, failed: &Release) {
        let services = snapshot.services_of_stack(&failed.stack).filter(|service| !service.removing);
        let served = BTreeMap::from_iter(services.flat_map(Service::served_routes).map(|route| (route.name(), route)));

        for route in failed.services.iter().flat_map(|spec| &spec.routes) {
            if find_route(&served, &route.name()).is_some_and(|it| loses_protection(route, it)) {
                self.notes.push(format!("The new access rules of route {} are not in force.", route.name()));
            }
        }
    }
}
