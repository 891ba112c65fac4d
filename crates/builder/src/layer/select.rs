//! Selects the source files of a COPY from a file tree.

use image::archive::Kind;
use image::{Error, Result};
use model::glob::{is_pattern, matches};

use super::ContextLimits;
use super::cache_key::KeyWriter;
use super::files::{FileInfo, FileTree, resolve};
use crate::dockerfile::IgnoreRules;

/// Maximum directory depth.
const DEPTH_LIMIT: usize = 256;

/// A memory budget for the paths of one COPY. It is needed because symlinks to `.` can make a pattern such as `*/*/*/*`
/// match exponentially many paths.
struct Budget(ContextLimits);

impl Budget {
    /// Accounts for one path that uses `bytes` of memory.
    fn take(&mut self, bytes: usize) -> Result<()> {
        let what = "files (or 256 MiB of names) in one COPY";
        self.0.consume(bytes).map_err(|_| Error::LimitExceeded { what, limit: 2_000_000 })
    }

    fn take_file(&mut self, path: &[u8], info: &FileInfo) -> Result<()> {
        let target = if let Kind::Symlink(target) = &info.kind { target.len() } else { 0 };
        let attributes: usize = info.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.take(path.len() + target + attributes)
    }
}

/// One source of a COPY, with all files below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceItem {
    /// The file name to use when the destination is a directory.
    pub name: Vec<u8>,
    /// The parent directories that `--parents` preserves.
    pub parents: Option<Vec<u8>>,
    pub is_dir: bool,
    /// The files of this source, starting with the source itself, as (path relative to the source, path in the tree,
    /// metadata). Empty if nothing matched.
    pub(super) files: Vec<(Vec<u8>, Vec<u8>, FileInfo)>,
}

/// All files that one COPY selects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The selected items, in the order of the source arguments.
    pub items: Vec<SourceItem>,
}

/// Selects the paths in `files` that `sources` match. A pattern without matches selects nothing.
///
/// # Errors
/// Fails with [`Error::NoSuchPath`] if a literal source does not exist, with [`Error::LimitExceeded`], or if a pattern
/// is malformed.
pub fn select(files: &dyn FileTree, sources: &[String], parents: bool, exclude: &IgnoreRules) -> Result<Selection> {
    select_with_limits(files, sources, parents, exclude, ContextLimits::default())
}

/// Selects exactly the file or directory at `path`, for a mount. `path` is not a pattern. Symlinks are followed inside
/// the tree, so the selected item is never a symlink.
///
/// # Errors
/// Returns [`Error::NoSuchPath`] if nothing is at `path`, or [`Error::LimitExceeded`].
pub fn select_path(files: &dyn FileTree, path: &str) -> Result<Selection> {
    let path = model::clean_container_path(path);
    let real = resolve(files, path.as_bytes(), true)?;
    let Some(info) = files.stat(&real)? else { return Err(Error::NoSuchPath { path }) };
    let name = path.rsplit('/').next().unwrap_or_default().as_bytes().to_vec();
    let mut item =
        SourceItem { name, parents: None, is_dir: info.is_dir(), files: vec![(Vec::new(), real.clone(), info)] };
    if item.is_dir {
        let exclude = ExcludeFilter { rules: &IgnoreRules::default(), prefix: Vec::new() };
        walk(files, &real, &mut Vec::new(), &exclude, &mut item, &mut Budget(ContextLimits::default()), 0)?;
    }
    Ok(Selection { items: vec![item] })
}

/// Like [`select`], with explicit limits. They apply separately to the paths that patterns visit and to the selected
/// files.
pub(super) fn select_with_limits(
    files: &dyn FileTree,
    sources: &[String],
    parents: bool,
    exclude: &IgnoreRules,
    limits: ContextLimits,
) -> Result<Selection> {
    let mut selection = Selection::default();
    let mut visited = Budget(limits.clone());
    let mut selected = Budget(limits);
    for source in sources {
        let (pivot, pattern) = split_pivot(source, parents);
        let paths = expand(files, &pattern, if parents { pivot } else { usize::MAX }, &mut visited)?;
        if parents && paths.is_empty() {
            // As in BuildKit, the destination is created even if nothing matches.
            selection.items.push(SourceItem {
                name: Vec::new(),
                parents: Some(Vec::new()),
                is_dir: true,
                files: Vec::new(),
            });
        }

        for path in paths {
            let real = resolve(files, &path, true)?;
            let Some(info) = files.stat(&real)? else {
                return Err(Error::NoSuchPath { path: format!("/{}", pattern.trim_start_matches('/')) });
            };
            let name = path.rsplit(|&b| b == b'/').next().unwrap_or_default().to_vec();
            let parent_dirs = if parents { preserved_parents(&path, pivot) } else { None };
            let is_dir = info.is_dir();
            let prefix = match &parent_dirs {
                Some(dirs) => join(dirs, &name),
                None if is_dir => Vec::new(),
                None => name.clone(),
            };

            let exclude = ExcludeFilter { rules: exclude, prefix };
            if !is_dir && exclude.ignores(b"") {
                continue;
            }

            selected.take_file(&real, &info)?;
            let mut item =
                SourceItem { name, parents: parent_dirs, is_dir, files: vec![(Vec::new(), real.clone(), info)] };
            if is_dir {
                walk(files, &real, &mut Vec::new(), &exclude, &mut item, &mut selected, 0)?;
            }
            selection.items.push(item);
        }
    }
    Ok(selection)
}

/// Removes the `/./` marker from a source path. Returns the number of components before the marker, and the path
/// without it. With `--parents`, `a/./b` preserves only the part after the marker.
fn split_pivot(source: &str, parents: bool) -> (usize, String) {
    let trimmed = source.trim_start_matches('/').trim_start_matches("./");
    match trimmed.split_once("/./").filter(|_| parents) {
        Some((before, after)) => {
            let depth = before.split('/').filter(|part| !matches!(*part, "" | ".")).count();
            (depth, format!("{before}/{after}"))
        }
        None => (0, trimmed.to_owned()),
    }
}

/// Returns the parent directories of `path` without the first `skip` components, or `None` if `path` has no components
/// after those.
fn preserved_parents(path: &[u8], skip: usize) -> Option<Vec<u8>> {
    let parts: Vec<&[u8]> = path.split(|&b| b == b'/').collect();
    parts.get(skip..parts.len().saturating_sub(1)).map(|dirs| dirs.join(&b'/'))
}

/// The `--exclude` rules as applied to one source.
struct ExcludeFilter<'a> {
    rules: &'a IgnoreRules,
    /// Prefix added to a source-relative path before matching. Patterns apply to a directory's contents or, with
    /// `--parents`, to the whole preserved path.
    prefix: Vec<u8>,
}

impl ExcludeFilter<'_> {
    fn ignores(&self, relative: &[u8]) -> bool {
        !self.rules.is_empty() && self.rules.ignores(&join(&self.prefix, relative))
    }

    fn prunes(&self, relative: &[u8]) -> bool {
        self.rules.prunes(&join(&self.prefix, relative))
    }
}

/// Expands a glob pattern to the matching paths. A literal path expands to itself.
///
/// As in BuildKit, `**` matches any number of directories in the part that `--parents` preserves, which starts after
/// `pivot_depth` components. Anywhere else it matches one component, like `*`.
fn expand(files: &dyn FileTree, pattern: &str, pivot_depth: usize, budget: &mut Budget) -> Result<Vec<Vec<u8>>> {
    // `..` cannot escape the tree.
    let absolute = model::clean_container_path(pattern);
    let clean: Vec<&str> = absolute.split('/').filter(|name| !name.is_empty()).collect();

    let malformed = |reason| Error::Rootfs { path: pattern.to_owned(), reason };
    let mut found: Vec<Vec<u8>> = vec![Vec::new()];
    for (index, part) in clean.iter().enumerate() {
        if index >= pivot_depth && part.contains("**") {
            // The `./` prefix keeps a leading `!` from being parsed as a negation.
            let rules = IgnoreRules::from_patterns(&[format!("./{}", clean[index..].join("/"))]).map_err(malformed)?;
            let mut next = Vec::new();
            for path in &found {
                for relative in find_matches(files, &resolve(files, path, true)?, &rules)? {
                    budget.take(path.len() + relative.len())?;
                    next.push(join(path, &relative));
                }
            }
            found = next;
            break;
        }

        let part = part.as_bytes();
        if !is_pattern(part) {
            for path in &mut found {
                budget.take(part.len())?;
                push(path, part);
            }
            continue;
        }

        let mut next = Vec::new();
        for path in &found {
            let dir = resolve(files, path, true)?;
            for name in files.read_dir(&dir)? {
                if matches(part, &name).map_err(|error| malformed(error.to_string()))? {
                    budget.take(path.len() + name.len())?;
                    let mut path = path.clone();
                    push(&mut path, &name);
                    next.push(path);
                }
            }
        }
        found = next;
    }
    if found.len() > 1 || pattern.contains(['*', '?', '[']) {
        // For a pattern, a missing path is a non-match and not an error.
        let mut existing = Vec::new();
        for path in found {
            if files.stat(&resolve(files, &path, true)?)?.is_some() {
                existing.push(path);
            }
        }
        return Ok(existing);
    }
    Ok(found)
}

/// Returns the sorted paths below `root` that `rules` match. Does not descend into matching directories.
fn find_matches(files: &dyn FileTree, root: &[u8], rules: &IgnoreRules) -> Result<Vec<Vec<u8>>> {
    let mut matched = Vec::new();
    let mut pending = vec![Vec::<u8>::new()];
    while let Some(dir) = pending.pop() {
        for name in files.read_dir(&join(root, &dir))? {
            let path = join(&dir, &name);
            if rules.ignores(&path) { matched.push(path) } else { pending.push(path) }
        }
    }
    matched.sort();
    Ok(matched)
}

fn push(path: &mut Vec<u8>, name: &[u8]) {
    if !path.is_empty() {
        path.push(b'/');
    }
    path.extend_from_slice(name);
}

fn display_path(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

fn walk(
    files: &dyn FileTree,
    root: &[u8],
    relative: &mut Vec<u8>,
    exclude: &ExcludeFilter<'_>,
    item: &mut SourceItem,
    budget: &mut Budget,
    depth: usize,
) -> Result<()> {
    if depth > DEPTH_LIMIT {
        let reason = format!("the directory tree is deeper than {DEPTH_LIMIT} directories");
        return Err(Error::Rootfs { path: display_path(relative), reason });
    }

    let dir = join(root, relative);
    for name in files.read_dir(&dir)? {
        let length = relative.len();
        push(relative, &name);
        let path = join(root, relative);
        let ignored = exclude.ignores(relative);
        if let Some(info) = files.stat(&path)? {
            budget.take_file(&path, &info)?;
            let is_dir = info.is_dir();
            if !ignored {
                item.files.push((relative.clone(), path, info));
            }
            if is_dir && !(ignored && exclude.prunes(relative)) {
                walk(files, root, relative, exclude, item, budget, depth + 1)?;
            }
        }
        relative.truncate(length);
    }
    Ok(())
}

/// Joins two relative paths, either of which may be empty.
pub(super) fn join(root: &[u8], relative: &[u8]) -> Vec<u8> {
    match (root.is_empty(), relative.is_empty()) {
        (true, _) => relative.to_vec(),
        (_, true) => root.to_vec(),
        _ => [root, b"/", relative].concat(),
    }
}

impl Selection {
    /// Returns the tree paths of all selected files.
    pub fn paths(&self) -> impl Iterator<Item = &Vec<u8>> {
        self.items.iter().flat_map(|item| &item.files).map(|(_, path, _)| path)
    }

    /// Hashes the names, types, modes, owners and contents of the selected files into `key`. As in Docker, timestamps
    /// are ignored.
    ///
    /// # Errors
    /// See [`FileTree::digest`].
    pub fn hash_into(&self, files: &dyn FileTree, key: &mut KeyWriter) -> Result<()> {
        for item in &self.items {
            key.field(&item.name).list(&item.parents);
            key.field([u8::from(item.is_dir)]);
            for (relative, path, info) in &item.files {
                key.field(relative)
                    .field(info.mode.to_le_bytes())
                    .field(info.uid.to_le_bytes())
                    .field(info.gid.to_le_bytes());
                match &info.kind {
                    Kind::Directory => key.field("d"),
                    Kind::File(_) => key.field("f").field(files.digest(path)?.to_string()),
                    Kind::Symlink(target) => key.field("l").field(target),
                    Kind::HardLink(target) => key.field("h").field(target),
                    Kind::Fifo => key.field("p"),
                    Kind::CharDevice(major, minor) => key.field(format!("c{major}:{minor}")),
                    Kind::BlockDevice(major, minor) => key.field(format!("b{major}:{minor}")),
                };
                for (name, value) in &info.xattrs {
                    key.field(name).field(value);
                }
            }
        }
        Ok(())
    }
}
