//! Selects the source files of a COPY from a file tree.

use super::context::Allowance;
use super::files::{Files, Seen, resolve};
use super::key::KeyWriter;
use crate::archive::Kind;
use crate::dockerfile::{Ignore, clean, is_pattern, matches};
use crate::error::{Error, Result};

/// Maximum directory depth.
const DEPTH_LIMIT: usize = 256;

/// Bounds the memory of one COPY. Symlinks to `.` make a pattern such as `*/*/*/*` match exponentially many paths.
struct Budget(Allowance);

impl Budget {
    /// Accounts for one path that uses `bytes` of memory.
    fn take(&mut self, bytes: usize) -> Result<()> {
        let what = "files (or 256 MiB of names) in one COPY";
        self.0.take(bytes).map_err(|_| Error::LimitExceeded { what, limit: 2_000_000 })
    }

    fn take_file(&mut self, path: &[u8], seen: &Seen) -> Result<()> {
        let target = if let Kind::Symlink(target) = &seen.kind { target.len() } else { 0 };
        let attributes: usize = seen.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.take(path.len() + target + attributes)
    }
}

/// One source of a COPY, with all files below it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The file name to use when the destination is a directory.
    pub name: Vec<u8>,
    /// The parent directories that `--parents` preserves.
    pub parents: Option<Vec<u8>>,
    pub is_dir: bool,
    /// The files of this source, starting with the source itself, as (path relative to the source, path in the tree,
    /// metadata). Empty if nothing matched.
    pub(super) files: Vec<(Vec<u8>, Vec<u8>, Seen)>,
}

/// All files that one COPY selects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    /// The selected items, in the order of the source arguments.
    pub items: Vec<Item>,
}

/// Selects the paths in `files` that `sources` match. A pattern without matches selects nothing.
///
/// # Errors
/// Fails with [`Error::NoSuchPath`] if a literal source does not exist, with [`Error::LimitExceeded`], or if a pattern
/// is malformed.
pub fn select(files: &dyn Files, sources: &[String], parents: bool, exclude: &Ignore) -> Result<Selection> {
    select_within(files, sources, parents, exclude, Allowance::default())
}

/// Selects exactly the file or directory at `path`, for a mount. `path` is not a pattern. Symlinks are followed inside
/// the tree, so the selected item is never a symlink.
///
/// # Errors
/// Returns [`Error::NoSuchPath`] if nothing is at `path`, or [`Error::LimitExceeded`].
pub fn select_path(files: &dyn Files, path: &str) -> Result<Selection> {
    let path = clean(path);
    let real = resolve(files, path.as_bytes(), true)?;
    let Some(seen) = files.look(&real)? else { return Err(Error::NoSuchPath { path }) };
    let name = path.rsplit('/').next().unwrap_or_default().as_bytes().to_vec();
    let mut item = Item { name, parents: None, is_dir: seen.is_dir(), files: vec![(Vec::new(), real.clone(), seen)] };
    if item.is_dir {
        let exclude = Excluded { rules: &Ignore::default(), above: Vec::new() };
        walk(files, &real, &mut Vec::new(), &exclude, &mut item, &mut Budget(Allowance::default()), 0)?;
    }
    Ok(Selection { items: vec![item] })
}

/// Like [`select`], with explicit limits. They apply separately to the paths that patterns visit and to the selected
/// files.
pub(super) fn select_within(
    files: &dyn Files,
    sources: &[String],
    parents: bool,
    exclude: &Ignore,
    allowance: Allowance,
) -> Result<Selection> {
    let mut selection = Selection::default();
    let (mut visited, mut selected) = (Budget(allowance.clone()), Budget(allowance));
    for source in sources {
        let (pivot, wanted) = pivot(source, parents);
        let paths = expand(files, &wanted, if parents { pivot } else { usize::MAX }, &mut visited)?;
        if parents && paths.is_empty() {
            // As in BuildKit, the destination is created even if nothing matches.
            selection.items.push(Item { name: Vec::new(), parents: Some(Vec::new()), is_dir: true, files: Vec::new() });
        }
        for path in paths {
            let real = resolve(files, &path, true)?;
            let Some(seen) = files.look(&real)? else {
                return Err(Error::NoSuchPath { path: format!("/{}", wanted.trim_start_matches('/')) });
            };
            let name = path.rsplit(|&b| b == b'/').next().unwrap_or_default().to_vec();
            let kept = if parents { kept(&path, pivot) } else { None };
            let is_dir = seen.is_dir();
            let above = match &kept {
                Some(dirs) => join(dirs, &name),
                None if is_dir => Vec::new(),
                None => name.clone(),
            };
            let exclude = Excluded { rules: exclude, above };
            if !is_dir && exclude.ignores(b"") {
                continue;
            }
            selected.take_file(&real, &seen)?;
            let mut item = Item { name, parents: kept, is_dir, files: vec![(Vec::new(), real.clone(), seen)] };
            if is_dir {
                walk(files, &real, &mut Vec::new(), &exclude, &mut item, &mut selected, 0)?;
            }
            selection.items.push(item);
        }
    }
    Ok(selection)
}

/// Removes the `/./` pivot from a source and returns the number of components before it. With `--parents`, `a/./b`
/// preserves only the part after the pivot.
fn pivot(source: &str, parents: bool) -> (usize, String) {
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
fn kept(path: &[u8], skip: usize) -> Option<Vec<u8>> {
    let parts: Vec<&[u8]> = path.split(|&b| b == b'/').collect();
    parts.get(skip..parts.len().saturating_sub(1)).map(|dirs| dirs.join(&b'/'))
}

/// The `--exclude` rules as applied to one source.
struct Excluded<'a> {
    rules: &'a Ignore,
    /// Prefix added to a source-relative path before matching. Patterns apply to a directory's contents or, with
    /// `--parents`, to the whole preserved path.
    above: Vec<u8>,
}

impl Excluded<'_> {
    fn ignores(&self, below: &[u8]) -> bool {
        !self.rules.is_empty() && self.rules.ignores(&join(&self.above, below))
    }

    fn prunes(&self, below: &[u8]) -> bool {
        self.rules.prunes(&join(&self.above, below))
    }
}

/// Expands a glob pattern to the matching paths. A literal path expands to itself.
///
/// As in BuildKit, `**` matches any number of directories in the part that `--parents` preserves, which starts after
/// `deep` components. Anywhere else it matches one component, like `*`.
fn expand(files: &dyn Files, pattern: &str, deep: usize, budget: &mut Budget) -> Result<Vec<Vec<u8>>> {
    let mut clean: Vec<&str> = Vec::new();
    for part in pattern.split('/') {
        match part {
            "" | "." => {}
            // `..` cannot escape the tree.
            ".." => drop(clean.pop()),
            name => clean.push(name),
        }
    }
    let malformed = |reason| Error::Rootfs { path: pattern.to_owned(), reason };
    let mut found: Vec<Vec<u8>> = vec![Vec::new()];
    for (index, part) in clean.iter().enumerate() {
        if index >= deep && part.contains("**") {
            // The `./` prefix keeps a leading `!` from being parsed as a negation.
            let rules = Ignore::of(&[format!("./{}", clean[index..].join("/"))]).map_err(malformed)?;
            let mut next = Vec::new();
            for path in &found {
                for below in named(files, &resolve(files, path, true)?, &rules)? {
                    budget.take(path.len() + below.len())?;
                    next.push(join(path, &below));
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
            for name in files.names(&dir)? {
                if matches(part, &name).map_err(malformed)? {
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
        let mut there = Vec::new();
        for path in found {
            if files.look(&resolve(files, &path, true)?)?.is_some() {
                there.push(path);
            }
        }
        return Ok(there);
    }
    Ok(found)
}

/// Returns the sorted paths below `root` that `rules` match. Does not descend into matching directories.
fn named(files: &dyn Files, root: &[u8], rules: &Ignore) -> Result<Vec<Vec<u8>>> {
    let (mut named, mut open) = (Vec::new(), vec![Vec::<u8>::new()]);
    while let Some(dir) = open.pop() {
        for name in files.names(&join(root, &dir))? {
            let path = join(&dir, &name);
            if rules.ignores(&path) { named.push(path) } else { open.push(path) }
        }
    }
    named.sort();
    Ok(named)
}

fn push(path: &mut Vec<u8>, name: &[u8]) {
    if !path.is_empty() {
        path.push(b'/');
    }
    path.extend_from_slice(name);
}

fn shown(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

fn walk(
    files: &dyn Files,
    root: &[u8],
    below: &mut Vec<u8>,
    exclude: &Excluded<'_>,
    item: &mut Item,
    budget: &mut Budget,
    depth: usize,
) -> Result<()> {
    if depth > DEPTH_LIMIT {
        let reason = format!("it is deeper than {DEPTH_LIMIT} directories");
        return Err(Error::Rootfs { path: shown(below), reason });
    }
    let dir = join(root, below);
    for name in files.names(&dir)? {
        let length = below.len();
        push(below, &name);
        let path = join(root, below);
        let ignored = exclude.ignores(below);
        if let Some(seen) = files.look(&path)? {
            budget.take_file(&path, &seen)?;
            let is_dir = seen.is_dir();
            if !ignored {
                item.files.push((below.clone(), path, seen));
            }
            if is_dir && !(ignored && exclude.prunes(below)) {
                walk(files, root, below, exclude, item, budget, depth + 1)?;
            }
        }
        below.truncate(length);
    }
    Ok(())
}

fn join(root: &[u8], below: &[u8]) -> Vec<u8> {
    match (root.is_empty(), below.is_empty()) {
        (true, _) => below.to_vec(),
        (_, true) => root.to_vec(),
        _ => [root, b"/", below].concat(),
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
    /// See [`Files::digest`].
    pub fn describe(&self, files: &dyn Files, key: &mut KeyWriter) -> Result<()> {
        for item in &self.items {
            key.field(&item.name).list(&item.parents);
            key.field([u8::from(item.is_dir)]);
            for (below, path, seen) in &item.files {
                key.field(below)
                    .field(seen.mode.to_le_bytes())
                    .field(seen.uid.to_le_bytes())
                    .field(seen.gid.to_le_bytes());
                match &seen.kind {
                    Kind::Directory => key.field("d"),
                    Kind::File(_) => key.field("f").field(files.digest(path)?.to_string()),
                    Kind::Symlink(target) => key.field("l").field(target),
                    Kind::HardLink(target) => key.field("h").field(target),
                    Kind::Fifo => key.field("p"),
                    Kind::CharDevice(major, minor) => key.field(format!("c{major}:{minor}")),
                    Kind::BlockDevice(major, minor) => key.field(format!("b{major}:{minor}")),
                };
                for (name, value) in &seen.xattrs {
                    key.field(name).field(value);
                }
            }
        }
        Ok(())
    }
}
