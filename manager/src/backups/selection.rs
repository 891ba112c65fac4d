//! Decides which backups a restore reads, and refuses if that would need a guess.

use std::collections::BTreeSet;

use api::backup::{RestoreBackupRequest, Selector};
use model::access::Scope;
use model::shell::quote;
use model::{Backup, BackupChoice, BackupOwner, BackupRepository, Timestamp};
use tonic::Status;

use super::{records, requests};
use crate::state::State;

const PATHS_MAX: usize = 256;
const PATH_BYTES_MAX: usize = 4096;

/// Returns the volumes that `request` names. Without any, it names a backup, and means all of its volumes.
pub fn named_volumes(request: &RestoreBackupRequest) -> BTreeSet<&str> {
    let first = request.selector.iter().map(|selector| &selector.volume);
    first.chain(&request.other_volumes).map(String::as_str).filter(|name| !name.is_empty()).collect()
}

fn is_alone(request: &RestoreBackupRequest) -> bool {
    request.alone || !request.name.is_empty() || !request.paths.is_empty()
}

/// Returns the paths of `request` relative to the volume's root, without those that another one contains.
pub fn paths(request: &RestoreBackupRequest) -> Result<Vec<String>, Status> {
    if request.paths.len() > PATHS_MAX {
        return Err(Status::invalid_argument(format!("a restore can have {PATHS_MAX} paths: name their directory")));
    }

    let mut all = BTreeSet::new();
    for path in &request.paths {
        let names = Vec::from_iter(path.split('/').filter(|name| !matches!(*name, "" | ".")));
        if names.is_empty() || names.contains(&"..") || path.contains('\0') || path.len() > PATH_BYTES_MAX {
            return Err(Status::invalid_argument(format!(
                "invalid path \"{path:.255}\": name a file or directory below the volume's root, without .."
            )));
        }
        all.insert(names);
    }

    let outermost = all.iter().filter(|path| !all.iter().any(|other| other != *path && path.starts_with(other)));
    Ok(outermost.map(|names| names.join("/")).collect())
}

/// Returns the repositories to restore from, each with only the chosen backup.
pub fn choose(
    state: &State,
    scope: Option<&Scope>,
    request: &RestoreBackupRequest,
) -> Result<Vec<BackupRepository>, Status> {
    let selector = request.selector.clone().unwrap_or_default();
    let names = named_volumes(request);
    if names.len() != 1 && (!request.name.is_empty() || !request.paths.is_empty()) {
        return Err(Status::invalid_argument("--name and --path need exactly one volume"));
    }
    if names.is_empty() && selector.backup.is_empty() {
        return Err(Status::invalid_argument("name the volume or the backup to restore"));
    }
    if names.is_empty() {
        return set_of(state, scope, request, selector);
    }

    let mut all: Vec<BackupRepository> = Vec::new();
    for name in names {
        all.extend(set_of(state, scope, request, Selector { volume: name.to_owned(), ..selector.clone() })?);
    }
    all.sort_by(|one, other| one.volume.cmp(&other.volume));
    all.dedup();

    if let Some([one, _]) = all.array_windows::<2>().find(|[one, other]| one.volume == other.volume) {
        return Err(Status::invalid_argument(format!(
            "the volumes were last backed up at different moments, of which several include {}: choose one with \
             --backup, or use --alone",
            one.volume
        )));
    }
    if all.array_windows::<2>().any(|[one, other]| one.target != other.target) {
        return Err(Status::invalid_argument(
            "the volumes' newest backups are in different targets: use --target, or restore them one at a time",
        ));
    }
    Ok(all)
}

/// Returns the backup that `selector` means, with the other volumes of that moment unless they are to be left alone.
fn set_of(
    state: &State,
    scope: Option<&Scope>,
    request: &RestoreBackupRequest,
    selector: Selector,
) -> Result<Vec<BackupRepository>, Status> {
    let is_default = selector.backup.is_empty();
    let mut found = requests::select_own(state, scope, &selector)?;
    if found.iter().any(|it| it.owner == BackupOwner::Cluster) {
        return Err(Status::invalid_argument(
            "this is a backup of the cluster, not of a volume: see `orca backup rebuild --help`",
        ));
    }
    if is_default || is_alone(request) {
        keep_only_copy(state, &mut found)?;
    }

    let newest =
        if is_default { newest_by_default(state, &found)? } else { found.iter().find_map(BackupRepository::last_good) };
    let newest = newest.ok_or_else(|| damaged("the backup"))?;

    let rest = if is_alone(request) { selector } else { Selector::default() };
    let set = requests::select_own(state, scope, &Selector { backup: newest.id.to_string(), ..rest })?;
    if let Some(broken) = set.iter().find(|it| it.last_good().is_none()) {
        return Err(damaged(&format!("backup {} of volume {}", newest.id, broken.volume)));
    }

    if is_default {
        check_one_cluster(state, &found, &set)?;
        check_not_replaced(state, request, found.iter().chain(&set), newest)?;
    }
    Ok(set)
}

/// Checks that `found` has the backups of one copy. A service that was renamed has left some under its former name.
fn keep_only_copy(state: &State, found: &mut Vec<BackupRepository>) -> Result<(), Status> {
    let is_of_former_service = |it: &BackupRepository| {
        matches!(&it.owner, BackupOwner::Slot(user) if state.service_named(&user.service).is_none())
            && state.bound_copy(it).is_none()
    };
    if found.iter().any(|it| state.bound_copy(it).is_some() && it.last_good().is_some()) {
        found.retain(|it| !is_of_former_service(it));
    }

    let copy = |it: &BackupRepository| state.bound_copy(it).map_or(it.owner.clone(), |it| BackupOwner::Node(it.node));
    if BTreeSet::from_iter(found.iter().map(|it| (&it.volume, copy(it)))).len() > 1 {
        let names = Vec::from_iter(found.iter().take(10).map(|it| format!("{} of {}", it.volume, it.copy_name())));
        return Err(Status::invalid_argument(format!(
            "several volumes match ({}): choose one with --copy or --backup, as `orca backup ls` shows them",
            names.join(", ")
        )));
    }
    Ok(())
}

/// Returns the whole record, of which clients and `selected` have only a part.
fn record<'a>(state: &'a State, selected: &BackupRepository) -> Option<&'a BackupRepository> {
    state.backups.repositories.get(&selected.id).map(|it| &**it)
}

fn newest_by_default<'a>(state: &'a State, found: &[BackupRepository]) -> Result<Option<&'a Backup>, Status> {
    let whole = Vec::from_iter(found.iter().filter_map(|it| record(state, it)));
    if whole.iter().any(|it| it.upkeep.is_outdated) {
        return Err(Status::failed_precondition(
            "the managers were restored, and have yet to search the target for newer backups: check the target with \
             `orca backup ls` and try again, or choose a backup with --backup",
        ));
    }

    let newest = whole.into_iter().filter_map(|it| it.choose(Timestamp(i64::MAX))).map(|choice| match choice {
        BackupChoice::Clear(newest) | BackupChoice::InDoubt { newest, .. } => newest,
    });
    Ok(newest.max_by_key(|backup| backup.at))
}

/// Refuses to choose between clusters. The newest backup may be that of a rehearsal, of an unrelated cluster that
/// shares the location, or of a service that has started here before its data was restored.
fn check_one_cluster(state: &State, found: &[BackupRepository], set: &[BackupRepository]) -> Result<(), Status> {
    let awaits_restore = |it: &BackupRepository| {
        let target = state.backups.targets.get(&it.target);
        state.backups.is_adopted(it) && target.is_some_and(|stored| it.restored_at < stored.target.created_at)
    };

    let creators = BTreeSet::from_iter(found.iter().map(records::creator));
    if creators.len() > 1 && (set.iter().any(|it| state.backups.is_adopted(it)) || found.iter().any(awaits_restore)) {
        return Err(Status::invalid_argument(
            "several clusters have made backups of this volume: choose one from `orca backup ls` with --backup",
        ));
    }
    Ok(())
}

fn check_not_replaced<'a>(
    state: &State,
    request: &RestoreBackupRequest,
    repositories: impl Iterator<Item = &'a BackupRepository>,
    newest: &Backup,
) -> Result<(), Status> {
    let doubts = repositories.filter_map(|it| match record(state, it)?.choose(Timestamp(i64::MAX))? {
        BackupChoice::InDoubt { earlier, .. } => Some((&it.volume, earlier)),
        BackupChoice::Clear(_) => None,
    });
    let Some((volume, earlier)) = doubts.max_by_key(|(_, earlier)| earlier.at) else { return Ok(()) };

    let choice = |backup: &Backup| {
        format!("the backup of {}: {}", backup.at.to_rfc3339_trimmed(), command(state, request, backup))
    };
    Err(Status::failed_precondition(format!(
        "volume {volume} was replaced or emptied, so its newest backup may lack the data. Choose one:\n  \
         The earlier data, from {}\n  The replacement, from {}",
        choice(earlier),
        choice(newest)
    )))
}

/// Returns the refusal to change the volume of `unnamed`, which was backed up together with those in `request`.
pub fn unnamed_refusal(state: &State, request: &RestoreBackupRequest, unnamed: &BackupRepository) -> Status {
    let Some(backup) = unnamed.last_good() else { return damaged("the backup") };

    let options = options(request);
    let named = words(named_volumes(request));
    let only = request.selector.as_ref().filter(|it| !it.backup.is_empty()).map(|_| backup.short_id());
    let options = format!("{options}{}", only.map(|id| format!("--backup {id} ")).unwrap_or_default());
    Status::failed_precondition(format!(
        "volume {} was backed up at the same moment, and a database may need both to match. Choose one:\n  \
         Restore them together: {}\n  Restore only {named}: `orca backup restore {options}--alone {named}`",
        unnamed.volume,
        command(state, request, backup)
    ))
}

/// Returns the command that restores `backup` as `request` would, and names all volumes that this changes.
fn command(state: &State, request: &RestoreBackupRequest, backup: &Backup) -> String {
    let members = state.backups.all().filter(|it| it.backups.iter().any(|own| own.id == backup.id));
    let members = members.map(|it| it.volume.as_str());
    let named = named_volumes(request);
    let names = words(members.filter(|name| !is_alone(request) || named.contains(name)).collect());

    let options = options(request) + if request.alone { "--alone " } else { "" };
    format!("`orca backup restore {options}--backup {} {names}`", backup.short_id())
}

/// Returns the flags of `request` that do not choose backups or volumes, each followed by a space.
fn options(request: &RestoreBackupRequest) -> String {
    let Selector { target, copy, .. } = request.selector.clone().unwrap_or_default();
    let single = [("target", &target), ("copy", &copy), ("name", &request.name), ("node", &request.node)];
    let flags = single.into_iter().chain(request.paths.iter().map(|path| ("path", path)));
    let flags = flags.filter(|(_, value)| !value.is_empty()).map(|(flag, value)| format!("--{flag}={} ", quote(value)));
    flags.chain(request.accept_data_loss.then(|| "--accept-data-loss ".to_owned())).collect()
}

fn words(texts: BTreeSet<&str>) -> String {
    Vec::from_iter(texts.into_iter().map(quote)).join(" ")
}

fn damaged(what: &str) -> Status {
    Status::data_loss(format!(
        "{what} is damaged: choose another one, or repair the target's files and run `orca backup verify`"
    ))
}
