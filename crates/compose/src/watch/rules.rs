//! Maps changed files to actions, using the `develop.watch` rules and their patterns. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use compose_spec::watch::{Action, Trigger};
use model::dockerignore::{IgnoreRules, Reason};

/// Editor temporary files and Git metadata, which are always ignored, as in Compose.
const ALWAYS_IGNORED: &str = "
**/.git
**/*___jb_old___
**/*___jb_tmp___
**/.idea
**/.#*
**/#*#
**/4913
**/*~
**/.*.swp
**/.*.swx
**/.*.swo
**/.*.swn
**/.*.kate-swp
**/*-go-tmp-umask
";

/// A service's build context directory and its `.dockerignore` rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Context {
    /// The absolute path of the build context.
    pub directory: PathBuf,
    /// The ignore rules, relative to `directory`.
    pub ignored: IgnoreRules,
}

/// One `develop.watch` entry with its patterns compiled.
#[derive(Debug, Clone)]
pub struct Rule {
    /// The entry as written in the Compose file.
    pub trigger: Trigger,
    /// Whether the watched path was a file when it last existed. If so, the target is a file too.
    pub is_file: bool,
    always_ignored: IgnoreRules,
    ignored: IgnoreRules,
    included: IgnoreRules,
    context: Option<Arc<Context>>,
    /// The source and the target of each bind mount of the service.
    binds: Vec<(PathBuf, PathBuf)>,
    /// The Compose files and the service's Dockerfile.
    definitions: Vec<PathBuf>,
}

/// The files to sync, as a map from container path to local path.
pub type SyncMap = BTreeMap<Vec<u8>, PathBuf>;

/// The actions that a batch of changes requires.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The services to rebuild and recreate.
    pub rebuild: BTreeSet<String>,
    /// The files to sync to each service's containers. Files that were deleted locally are deleted in the containers.
    pub sync: BTreeMap<String, SyncMap>,
    /// Services to restart.
    pub restart: BTreeSet<String>,
    /// The indexes of the rules whose commands must run.
    pub exec: BTreeSet<usize>,
}

impl Rule {
    /// Creates a rule by compiling the trigger's patterns.
    pub(super) fn new(trigger: Trigger, is_file: bool, context: Option<Arc<Context>>) -> Result<Self, Reason> {
        Ok(Self {
            always_ignored: IgnoreRules::parse(ALWAYS_IGNORED)?,
            ignored: IgnoreRules::from_patterns(&trigger.ignore)?,
            included: IgnoreRules::from_patterns(&trigger.include)?,
            trigger,
            is_file,
            context,
            binds: Vec::new(),
            definitions: Vec::new(),
        })
    }

    /// Sets the sources and targets of the service's bind mounts.
    pub(super) fn with_binds(self, binds: Vec<(PathBuf, PathBuf)>) -> Self {
        Self { binds, ..self }
    }

    /// Sets the files that the initial sync of a directory skips, as in Compose.
    pub(super) fn with_definitions(self, definitions: Vec<PathBuf>) -> Self {
        Self { definitions, ..self }
    }

    /// Returns whether a change to `path` triggers this rule.
    pub fn matches(&self, path: &Path) -> bool {
        let Ok(relative) = path.strip_prefix(&self.trigger.path) else { return false };
        if relative.as_os_str().is_empty() {
            // A change to the watched directory itself is not a file change.
            return self.is_file;
        }
        let relative = relative.as_os_str().as_encoded_bytes();
        !self.always_ignored.ignores(relative)
            && !self.ignored.ignores(relative)
            && (self.included.is_empty() || self.included.ignores(relative))
            && !self.in_context(path).is_some_and(|(ignored, path)| ignored.ignores(path))
    }

    /// Returns whether this rule can match nothing inside the directory `path`. Such a directory does not need to be
    /// watched for this rule.
    pub fn excludes_dir(&self, path: &Path) -> bool {
        let Ok(relative) = path.strip_prefix(&self.trigger.path) else { return true };
        if relative.as_os_str().is_empty() {
            return false;
        }
        let relative = relative.as_os_str().as_encoded_bytes();
        self.always_ignored.prunes(relative)
            || self.ignored.prunes(relative)
            || self.in_context(path).is_some_and(|(ignored, path)| ignored.prunes(path))
    }

    /// Returns the `.dockerignore` rules and `path` relative to the build context, if the path is inside the context.
    fn in_context<'p>(&self, path: &'p Path) -> Option<(&IgnoreRules, &'p [u8])> {
        let context = self.context.as_ref()?;
        let relative = path.strip_prefix(&context.directory).ok()?;
        Some((&context.ignored, relative.as_os_str().as_encoded_bytes()))
    }

    /// Returns the container path for a local `path` that matches this rule, unless the file is mounted there. Copying
    /// a file onto itself would cause another change, without end.
    fn target(&self, path: &Path) -> Option<Vec<u8>> {
        let target = self.trigger.target.as_deref()?;
        let relative = path.strip_prefix(&self.trigger.path).ok()?;
        let target: PathBuf = Path::new(target).join(relative).components().collect();

        let mut mounted = self.binds.iter().filter_map(|(from, to)| Some(to.join(path.strip_prefix(from).ok()?)));
        if mounted.any(|mounted| mounted == target) {
            return None;
        }
        Some(target.into_os_string().into_encoded_bytes())
    }
}

/// Returns the actions required by changes to these paths.
pub fn plan<'p>(rules: &[Rule], changed: impl IntoIterator<Item = &'p PathBuf>) -> Plan {
    let mut plan = Plan::default();
    for path in changed {
        for (index, rule) in rules.iter().enumerate().filter(|(_, rule)| rule.matches(path)) {
            plan.add(index, rule, path);
        }
    }
    plan
}

/// Returns the plan for the initial sync, which copies the files that match a rule with `initial_sync`.
pub fn initial_plan<'p>(rules: &[Rule], present: impl IntoIterator<Item = &'p PathBuf>) -> Plan {
    let mut plan = Plan::default();
    for path in present {
        for rule in rules.iter().filter(|rule| rule.trigger.initial_sync && rule.matches(path)) {
            if rule.is_file || !rule.definitions.contains(path) {
                plan.add_copy(rule, path);
            }
        }
    }
    plan
}

impl Plan {
    fn add(&mut self, index: usize, rule: &Rule, path: &Path) {
        let service = &rule.trigger.service;
        match rule.trigger.action {
            Action::Sync => {}
            Action::Rebuild => drop(self.rebuild.insert(service.clone())),
            Action::Restart | Action::SyncRestart => drop(self.restart.insert(service.clone())),
            Action::SyncExec => drop(self.exec.insert(index)),
        }
        self.add_copy(rule, path);
    }

    fn add_copy(&mut self, rule: &Rule, path: &Path) {
        if rule.trigger.action.syncs()
            && let Some(target) = rule.target(path)
        {
            self.sync.entry(rule.trigger.service.clone()).or_default().insert(target, path.to_owned());
        }
    }

    /// Returns the services to restart, except those that are recreated by a rebuild anyway.
    pub fn restarts(&self) -> Vec<String> {
        self.restart.difference(&self.rebuild).cloned().collect()
    }
}

/// Returns `paths` without duplicates and without any path that is inside another listed path. Deleting the returned
/// paths therefore deletes all of `paths`.
pub fn topmost<'p>(paths: impl IntoIterator<Item = &'p [u8]>) -> Vec<&'p [u8]> {
    let mut top: Vec<&[u8]> = Vec::new();
    let sorted: BTreeSet<PathKey<'_>> = paths.into_iter().map(PathKey).collect();
    for PathKey(path) in sorted {
        let is_below = top.last().is_some_and(|last| path.starts_with(last) && path.get(last.len()) == Some(&b'/'));
        if !is_below && top.last() != Some(&path) {
            top.push(path);
        }
    }
    top
}

/// A path that sorts component by component, so that each directory is followed immediately by its contents.
#[derive(PartialEq, Eq)]
struct PathKey<'p>(&'p [u8]);

impl PathKey<'_> {
    fn components(&self) -> impl Iterator<Item = &[u8]> {
        self.0.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
    }
}

impl Ord for PathKey<'_> {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.components().cmp(other.components()).then_with(|| self.0.cmp(other.0))
    }
}

impl PartialOrd for PathKey<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
