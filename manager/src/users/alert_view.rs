//! The alerts that a client reads.

use model::access::ReadScope;
use model::{Alert, AlertRecord, AlertTarget, Alerts, REDACTED, SecretData, Timestamp};

use crate::state::State;

/// The start of the key of an alert about a failing backup target. The target's name follows.
const FAILING_TARGET: &str = "backup/target:";

impl State {
    /// Returns the alerts and settings that a client with `scope` may read. No client reads the secrets of targets.
    pub fn visible_alerts(&self, scope: &ReadScope, now: Timestamp) -> Alerts {
        let mut visible = Alerts::clone(&self.alerts);
        visible.log.projects.clear();
        visible.silences.retain(|it| now < it.until && scope.includes(it.filter.stack.as_deref()));
        for target in visible.targets.values_mut() {
            *target = AlertTarget::new(target.kind, &target.origin());
        }

        if *scope != ReadScope::All {
            visible.targets.values_mut().for_each(|target| target.url = SecretData::default());
            visible.log.failures.values_mut().for_each(|failure| failure.error = REDACTED.into());
            visible.log.records = self.records_of_stacks(scope);
        }
        visible
    }

    /// Returns the alerts about the stacks in `scope`, and about the failing targets of their backups.
    fn records_of_stacks(&self, scope: &ReadScope) -> Vec<AlertRecord> {
        let backups = self.visible_backups(scope);

        let narrow = |record: &AlertRecord| {
            let mut record = record.clone();
            let Some(target) = record.alert.key.strip_prefix(FAILING_TARGET) else {
                return is_about_stack(&record.alert, scope).then_some(record);
            };

            // The stored text names the volumes of all stacks.
            let is_used = backups.all().any(|repository| repository.target == target);
            record.alert.text = "To see which of your backups have failed and why, run `orca backup ls`.".into();
            is_used.then_some(record)
        };
        self.alerts.log.records.iter().filter_map(narrow).collect()
    }
}

fn is_about_stack(alert: &Alert, scope: &ReadScope) -> bool {
    // A node's project is not the stack of the same name. Repositories and standbys have a node too, but never
    // name a project.
    let is_about_project = alert.occurs_in_projects() && !alert.node.is_empty();
    !is_about_project && scope.includes(Some(alert.stack.as_str()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use model::AlertKind;

    use super::*;

    fn is_visible_to_shop(kind: AlertKind, object: &str, stack: &str, node: &str) -> bool {
        let alert = Alert::new(kind, object, String::new(), String::new());
        let mut state = State::default();
        Arc::make_mut(&mut state.alerts).log.records.push(AlertRecord {
            alert: Alert { stack: stack.into(), node: node.into(), ..alert },
            since: Timestamp(1),
            resolved_at: Timestamp::NEVER,
            is_flapping: false,
            notified: BTreeSet::new(),
            pending: BTreeSet::new(),
        });

        let shop = ReadScope::Stacks(["shop".into()].into());
        !state.visible_alerts(&shop, Timestamp(2)).log.records.is_empty()
    }

    #[test]
    fn stack_sees_the_alerts_of_its_volumes_although_they_have_a_node() {
        for kind in [AlertKind::Backup, AlertKind::Standby] {
            assert!(is_visible_to_shop(kind, "data", "shop", "host1"), "{kind}");
            assert!(!is_visible_to_shop(kind, "data", "bank", "host1"), "{kind}");
            assert!(!is_visible_to_shop(kind, "data", "", "host1"), "{kind}");
        }
    }

    #[test]
    fn stack_does_not_see_the_project_of_the_same_name() {
        for kind in [AlertKind::Service, AlertKind::Release, AlertKind::Job] {
            assert!(is_visible_to_shop(kind, "web", "shop", ""), "{kind}");
            assert!(!is_visible_to_shop(kind, "web", "shop", "host1"), "{kind}");
        }
    }

    #[test]
    fn stack_does_not_see_a_failing_target_that_it_does_not_use() {
        assert!(!is_visible_to_shop(AlertKind::Backup, "target:nas", "", ""));
    }
}
