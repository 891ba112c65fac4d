//! Chooses the backup of a cluster, and the backups of volumes that its state does not know. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use backup::job::Snapshot;
use model::{Backup, BackupContent, BackupKind, BackupRepository, ClusterId, RepositoryId, Timestamp};

use crate::backups::replacement;
use crate::state::State;

/// A backup of a cluster, as its snapshot describes it.
#[derive(Debug, Clone)]
pub struct Found {
    /// The repository's directory.
    pub path: String,
    pub snapshot: String,
    pub at: Timestamp,
    pub cluster: ClusterId,
    pub version: u64,
    /// The cluster from which this one was rebuilt.
    source: Option<ClusterId>,
    is_unconfirmed: bool,
}

/// Returns the tags of a snapshot of `state`.
pub fn tags(state: &State) -> Vec<String> {
    let mut tags =
        vec![format!("orca-version={}", state.version), format!("orca-unconfirmed={}", state.is_unconfirmed())];
    tags.extend(state.cluster.iter().map(|cluster| format!("orca-cluster={}", cluster.id)));
    tags.extend(state.backups.rebuild.iter().map(|rebuild| format!("orca-source={}", rebuild.source)));
    tags
}

/// Returns the state to save while the `busy` repositories are in use. A snapshot counts as discarded until its run is
/// recorded, but a rebuild must find it, because the run may succeed after the state was saved.
pub fn with_open_runs(state: &State, busy: &BTreeSet<RepositoryId>) -> State {
    let mut saved = state.clone();
    for id in busy {
        if let Some(repository) = saved.backups.repositories.get_mut(id) {
            Arc::make_mut(repository).upkeep.discarded.pop();
        }
    }
    saved
}

fn tag<T: FromStr>(snapshot: &Snapshot, prefix: &str) -> Option<T> {
    snapshot.label.tags.iter().find_map(|tag| tag.strip_prefix(prefix)?.parse().ok())
}

/// Returns the time of a snapshot. Its label has whole seconds, which cannot order all backups.
fn time_of(snapshot: &Snapshot) -> Timestamp {
    let seconds = snapshot.label.unix_seconds;
    let exact = tag(snapshot, "orca-time=").map(Timestamp).filter(|at| at.unix_seconds() == seconds);
    exact.unwrap_or(Timestamp(seconds.saturating_mul(1_000_000_000)))
}

impl Found {
    /// Reads the tags of a snapshot. Returns `None` if Orca has not made it.
    pub fn new(path: &str, snapshot: &Snapshot) -> Option<Self> {
        Some(Self {
            path: path.to_owned(),
            snapshot: snapshot.id.clone(),
            at: time_of(snapshot),
            cluster: tag(snapshot, "orca-cluster=")?,
            version: tag(snapshot, "orca-version=")?,
            source: tag(snapshot, "orca-source="),
            is_unconfirmed: tag(snapshot, "orca-unconfirmed=")?,
        })
    }

    /// Names the backup's repository for `--cluster`. A cluster starts another one whenever it creates the target.
    pub fn history(&self) -> String {
        format!("{}-{}", self.cluster, self.path.rsplit('-').next().unwrap_or_default())
    }

    fn describe(&self) -> String {
        let origin = self.source.map(|source| format!(", rebuilt from {source}")).unwrap_or_default();
        let doubt = if self.is_unconfirmed { " and not confirmed, so it may be a rehearsal" } else { "" };
        format!("\n  {}: last backup at {}{origin}{doubt}", self.history(), self.at.to_rfc3339_trimmed())
    }
}

/// Returns the newest backup until `until` of the history whose name starts with `prefix`.
///
/// # Errors
/// Returns a message unless it is certain which history is meant.
pub fn newest(mut all: Vec<Found>, prefix: &str, until: Timestamp) -> Result<Found, String> {
    if all.is_empty() {
        return Err("it has no backup of a cluster; use the URL that the target had, with its prefix".into());
    }

    // Unlike the clock, the versions of one history never go back.
    all.sort_by_key(|it| (it.version, it.at));
    let named = Vec::from_iter(all.iter().filter(|it| it.history().starts_with(prefix)));
    let last = last_of_each(named.iter().copied().filter(|it| it.at <= until));

    // A cluster that has made a backup since its rebuild was not lost.
    let replaces = |new: &Found, old: &Found| {
        new.source == Some(old.cluster)
            && !new.is_unconfirmed
            && all.iter().all(|it| it.cluster != new.cluster || it.at > old.at)
    };
    let current = Vec::from_iter(last.iter().filter(|old| !last.iter().any(|new| replaces(new, old))));

    // The later history may be that of an emptied cluster, and knows no backups of the earlier one.
    let has_sibling = |one: &Found| named.iter().any(|it| it.cluster == one.cluster && it.path != one.path);

    let problem = match current.as_slice() {
        candidates if candidates.iter().any(|it| has_sibling(it)) => {
            "a cluster has created this target several times, and each history has only its own backups of volumes: \
             choose one with --cluster, and check it with --dry-run"
        }
        [only] if !only.is_unconfirmed || !prefix.is_empty() => return Ok(Found::clone(only)),
        [] => "no backup matches --cluster and --at. It has",
        _ => "choose a cluster with --cluster",
    };
    Err(format!("{problem}:{}", last_of_each(all.iter()).into_iter().map(Found::describe).collect::<String>()))
}

fn last_of_each<'a>(backups: impl Iterator<Item = &'a Found>) -> Vec<&'a Found> {
    let mut last = BTreeMap::new();
    last.extend(backups.map(|it| (it.history(), it)));
    last.into_values().collect()
}

/// Makes the records of the `stored` repositories match their snapshots.
pub fn update_records(state: &mut State, stored: &BTreeMap<RepositoryId, Vec<Snapshot>>) {
    let before = state.backups.clone();
    for repository in before.all() {
        let Some(snapshots) = stored.get(&repository.id) else { continue };

        // The disaster may have interrupted a run between two volumes of a service.
        let is_companion = |it: &&BackupRepository| {
            it.target == repository.target
                && it.node == repository.node
                && it.due_at.is_set() == repository.due_at.is_set()
                && !it.services.is_disjoint(&repository.services)
        };
        let is_complete = |backup: &Backup| {
            // Other replicas on the node are backed up separately.
            let last = repository.last_good().map(|it| it.id);
            let set = before.all().filter(is_companion).filter(|it| it.last_good().map(|it| it.id) == last);
            let mut lists = set.filter_map(|it| stored.get(&it.id));
            lists.all(|list| list.iter().any(|it| tag(it, "orca-backup=") == Some(backup.id)))
        };

        let mut next = repository.clone();
        next.backups.retain(|backup| snapshots.iter().any(|it| it.id == backup.snapshot));
        let mut found =
            Vec::from_iter(snapshots.iter().filter_map(|it| unrecorded(repository, it)).filter(is_complete));
        found.sort_by_key(|backup| backup.at);
        found.into_iter().for_each(|backup| replacement::add_found(&mut next, backup));
        state.backups.repositories.insert(next.id, Arc::new(next));
    }
}

/// Returns the record for `snapshot`, if it is newer than what `repository` knows.
fn unrecorded(repository: &BackupRepository, snapshot: &Snapshot) -> Option<Backup> {
    let is_known = repository.upkeep.discarded.contains(&snapshot.id)
        || repository.backups.iter().any(|backup| backup.snapshot == snapshot.id);
    let is_older = repository.backups.last().is_some_and(|last| time_of(snapshot) < last.at);

    // What an inherited repository has gained is the data of another cluster.
    (!is_known && !is_older && !repository.upkeep.is_inherited).then_some(Backup {
        id: tag(snapshot, "orca-backup=")?,
        at: time_of(snapshot),
        snapshot: snapshot.id.clone(),
        kind: tag(snapshot, "orca-kind=").unwrap_or(BackupKind::Scheduled),
        content: tag(snapshot, "orca-content=").unwrap_or(BackupContent::Files),
        files: snapshot.files,
        bytes: snapshot.bytes,
        added_bytes: 0,
        is_incomplete: false,
        headroom: model::BackupHeadroom::default(),
        is_damaged: false,
        grace: Duration::ZERO,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: Timestamp = Timestamp(i64::MAX);

    /// Cluster 2 was rebuilt from cluster 1.
    fn found(cluster: u128, at: i64, is_unconfirmed: bool) -> Found {
        Found {
            path: String::new(),
            snapshot: String::new(),
            at: Timestamp(at),
            cluster: ClusterId::from_random(cluster),
            version: at.unsigned_abs(),
            source: (cluster == 2).then_some(ClusterId::from_random(1)),
            is_unconfirmed,
        }
    }

    #[test]
    fn each_history_of_a_cluster_is_chosen_only_by_its_name() {
        let cluster = ClusterId::from_random(1);
        let history = |suffix: &str, at| Found { path: format!("clusters/{cluster}-{suffix}"), ..found(1, at, false) };
        let all = vec![history("aa", 10), history("aa", 20), history("bb", 30)];

        for (suffix, at) in [("aa", 20), ("bb", 30)] {
            let name = format!("{cluster}-{suffix}");
            assert_eq!(newest(all.clone(), &name, END).unwrap().at.0, at);
            for (prefix, until) in [(String::new(), END), (cluster.to_string(), END), (String::new(), Timestamp(25))] {
                assert!(newest(all.clone(), &prefix, until).unwrap_err().contains(&name));
            }
        }
    }

    #[test]
    fn rehearsal_is_chosen_only_by_its_id() {
        let mut all = vec![found(1, 10, false), found(1, 20, false), found(2, 30, true)];
        assert!(newest(all.clone(), "", END).unwrap_err().contains("rehearsal"));
        assert!(newest(all[2..].to_vec(), "", END).is_err());
        assert_eq!(newest(all.clone(), &all[2].cluster.to_string(), END).unwrap().at.0, 30);
        assert_eq!(newest(all.clone(), "", Timestamp(15)).unwrap().at.0, 10);

        all.push(found(2, 40, false));
        assert_eq!(newest(all.clone(), "", END).unwrap().at.0, 40);

        all.push(found(1, 35, false));
        assert!(newest(all, "", END).is_err(), "the original has outlived its confirmed rehearsal");
    }
}
