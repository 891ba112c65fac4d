//! Explains the backups of volumes, and how to recover the volumes of a lost node.

use std::collections::BTreeSet;

use model::{BackupFailure, BackupOperation, BackupOwner, BackupRepository, Node, NodeState, Service};

use super::{Explainer, utc};
use crate::names::list;
use crate::text::{backup_subject, operation_noun};

impl Explainer<'_> {
    pub(super) fn describe_backups(&self, service: &Service) -> Vec<String> {
        let own = self.state.repositories().filter(|it| it.services.contains(&service.spec.name));
        own.take(self.limit).flat_map(|repository| self.repository(repository)).collect()
    }

    /// Describes the last good backup in a repository, followed by its problems.
    pub fn repository(&self, repository: &BackupRepository) -> Vec<String> {
        let subject = format!("backup of {} in target {}", backup_subject(repository), repository.target);

        // After a rebuild, the earlier backups of a copy are in the repository of the lost cluster.
        let of_copy = self.state.repositories().filter(|it| {
            (&it.volume, &it.owner, &it.target, &it.stack)
                == (&repository.volume, &repository.owner, &repository.target, &repository.stack)
        });
        let inherited = || of_copy.filter_map(BackupRepository::last_good).max_by_key(|backup| backup.at);
        let last = match repository.last_good().or_else(inherited) {
            Some(last) => format!("The last good {subject} was made {} ({}).", self.ago(last.at), utc(last.at)),
            None => format!("There is no good {subject}."),
        };
        [vec![last], self.backup_problems(repository)].concat()
    }

    /// Describes the failures of a repository, and its overdue, incomplete and damaged backups.
    pub fn backup_problems(&self, repository: &BackupRepository) -> Vec<String> {
        let mut lines = Vec::new();
        for BackupFailure { operation, at, count, error } in &repository.failures {
            let series = if *count > 1 { format!(" ({count} times in a row)") } else { String::new() };
            lines.push(format!("The {} failed {}{series}: {error}.", operation_noun(*operation), self.ago(*at)));
        }

        if repository.is_overdue(self.leader_time) {
            lines.push(format!("A backup was due {}.", self.ago(repository.due_at)));
        }
        if repository.last_good().is_some_and(|backup| backup.is_incomplete) {
            lines.push("The last backup lacks files or attributes.".into());
        }
        if repository.failure(BackupOperation::Verify).is_none() && repository.backups.iter().any(|it| it.is_damaged) {
            lines.push(
                "Some backups are damaged: `orca backup ls` shows them, and `orca backup rm BACKUP` removes them."
                    .into(),
            );
        }
        lines.extend(super::growth::describe(repository));
        lines
    }

    /// Says what to do about the volumes of a node that is down.
    pub(super) fn describe_lost_volumes(&self, node: &Node) -> Vec<String> {
        if node.state != NodeState::Down {
            return Vec::new();
        }

        let standbys = || self.state.standbys().filter(|it| it.source == node.id && it.newest().is_some());
        let waiting = standbys().filter(|it| !it.waiting.is_empty());
        let promotable =
            waiting.filter_map(|it| Some(format!("{} ({})", it.names(), self.ago(it.newest()?.report.as_of))));

        let restorable = self
            .state
            .repositories()
            .filter(|it| it.node == node.id && it.owner != BackupOwner::Cluster)
            .filter(|it| !standbys().any(|standby| standby.covers(&it.volume, node.id)))
            .filter_map(|it| Some(format!("{} ({})", it.volume, self.ago(it.last_good()?.at))));
        let held = self.state.standbys().filter(|it| it.holder() == Some(node.id));

        let groups: [(&str, BTreeSet<String>); 3] = [
            ("If it does not return, use these standby copies with `orca volume promote VOLUME`", promotable.collect()),
            (
                "If it does not return, use these backups with `orca backup restore --node NODE VOLUME`",
                restorable.collect(),
            ),
            ("Its standby copies are no longer updated", held.map(model::Standby::names).collect()),
        ];
        let groups = groups.into_iter().filter(|(_, names)| !names.is_empty());
        groups.map(|(label, names)| format!("{label}: {}.", list(names))).collect()
    }
}
