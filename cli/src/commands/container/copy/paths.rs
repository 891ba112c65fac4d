//! Docker's path rules for `cp`: how trailing slashes, trailing dots and file types determine the result. Pure.

use model::path::clean;

/// The source or destination of a copy, and what is known about the file there.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CopyInfo {
    /// The path as given, with symlinks resolved if that was requested.
    pub path: String,
    /// Whether the path exists.
    pub exists: bool,
    /// Whether the path is a directory.
    pub is_dir: bool,
    /// The original name of the source, if resolving a symlink changed its last component.
    pub name: Option<String>,
}

/// An invalid combination of source and destination.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CopyPathError {
    /// The source is a directory and the destination is an existing file.
    #[error("cannot copy directory")]
    DirectoryToFile,
    /// The source is a file and the destination names a directory that does not exist.
    #[error("no such directory")]
    NoSuchDirectory,
}

/// The directory to extract an archive into, and how to rename its first path component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExtractPlan {
    /// The directory to extract into.
    pub directory: String,
    /// The old and new name of the archive's first path component.
    pub rename: Option<(String, String)>,
}

/// Determines how to extract the archive when copying `source` to `target`.
pub fn plan(source: &CopyInfo, target: &CopyInfo) -> Result<ExtractPlan, CopyPathError> {
    let (directory, base) = split(&target.path);
    let from = match &source.name {
        Some(name) => name.clone(),
        None => base_name(&source.path),
    };
    let rename = Some((if from == "/" { ".".into() } else { from }, base));

    match (target.exists, target.is_dir, source.is_dir) {
        (true, true, _) => Ok(ExtractPlan { directory: target.path.clone(), rename: None }),
        (true, false, true) => Err(CopyPathError::DirectoryToFile),
        (false, _, false) if asserts_directory(&target.path) => Err(CopyPathError::NoSuchDirectory),
        _ => Ok(ExtractPlan { directory, rename }),
    }
}

/// Returns the name of the archive's first entry for `path`. The name is `.` when a directory's contents are copied.
pub fn base_name(path: &str) -> String {
    match split(path).1.as_str() {
        "/" => ".".into(),
        name => name.to_owned(),
    }
}

/// Returns whether a path must be a directory because it ends with `/` or `.`.
pub fn asserts_directory(path: &str) -> bool {
    path.ends_with('/') || is_current_directory(path)
}

/// Returns whether a path's last component is `.`.
pub fn is_current_directory(path: &str) -> bool {
    let trimmed = path.trim_end_matches('/');
    trimmed == "." || trimmed.ends_with("/.")
}

/// Splits a path into its directory and last component. A trailing `.` counts as a component.
pub fn split(path: &str) -> (String, String) {
    let cleaned = clean(path);
    if is_current_directory(path) {
        return (cleaned, ".".into());
    }
    match cleaned.rsplit_once('/') {
        Some(("", "")) => ("/".into(), "/".into()),
        Some(("", name)) => ("/".into(), name.into()),
        Some((directory, name)) => (directory.into(), name.into()),
        None => (".".into(), cleaned),
    }
}

/// Resolves `path` against the directory `cwd`, preserving a trailing slash or dot.
pub fn absolute(cwd: &str, path: &str) -> String {
    let joined = if path.starts_with('/') { path.to_owned() } else { format!("{cwd}/{path}") };
    let mut cleaned = clean(&joined);
    if is_current_directory(path) {
        cleaned.push_str(if cleaned == "/" { "." } else { "/." });
    } else if path.ends_with('/') && cleaned != "/" {
        cleaned.push('/');
    }
    cleaned
}

/// Adjusts `resolved`, the symlink target of `path`, for a copy. Returns `resolved` with any trailing slash or dot of
/// `path` appended, and the base name of `path` if resolving changed it.
pub fn rebase_resolved(path: &str, resolved: &str) -> (String, Option<String>) {
    let mut resolved = resolved.to_owned();
    if is_current_directory(path) && !is_current_directory(&resolved) {
        resolved.push_str("/.");
    }
    if path.ends_with('/') && !resolved.ends_with('/') {
        resolved.push('/');
    }
    let name = base_name(path);
    let name = (name != base_name(&resolved)).then_some(name);
    (resolved, name)
}

/// Parses `CONTAINER:PATH`. Returns `None` for a local path, including any path that starts with a slash or a dot.
pub fn container_path(text: &str) -> Option<(&str, &str)> {
    if text.starts_with(['/', '.']) {
        return None;
    }
    text.split_once(':')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn info(path: &str, kind: &str) -> CopyInfo {
        CopyInfo { path: path.into(), exists: kind != "none", is_dir: kind == "dir", name: None }
    }

    #[test]
    fn plan_matches_docker_cp_rules() {
        // Source, destination and expected result, from "docker container cp" on docs.docker.com.
        type Expected<'a> = Result<(&'a str, Option<(&'a str, &'a str)>), CopyPathError>;
        let table: [(&str, &str, &str, &str, Expected); 12] = [
            ("/s/f", "file", "/t/n", "none", Ok(("/t", Some(("f", "n"))))),
            ("/s/f", "file", "/t/n/", "none", Err(CopyPathError::NoSuchDirectory)),
            ("/s/f", "file", "/t/n/.", "none", Err(CopyPathError::NoSuchDirectory)),
            ("/s/f", "file", "/t/o", "file", Ok(("/t", Some(("f", "o"))))),
            ("/s/f", "file", "/t/d", "dir", Ok(("/t/d", None))),
            ("/s/d", "dir", "/t/n", "none", Ok(("/t", Some(("d", "n"))))),
            ("/s/d", "dir", "/t/n/", "none", Ok(("/t", Some(("d", "n"))))),
            ("/s/d", "dir", "/t/o", "file", Err(CopyPathError::DirectoryToFile)),
            ("/s/d", "dir", "/t/d", "dir", Ok(("/t/d", None))),
            ("/s/d/.", "dir", "/t/d", "dir", Ok(("/t/d", None))),
            ("/s/d/.", "dir", "/t/n", "none", Ok(("/t", Some((".", "n"))))),
            ("/", "dir", "/t/n", "none", Ok(("/t", Some((".", "n"))))),
        ];

        for (source, kind, target, target_kind, expected) in table {
            let found = plan(&info(source, kind), &info(target, target_kind));
            let expected = expected.map(|(directory, rename)| ExtractPlan {
                directory: directory.into(),
                rename: rename.map(|(from, to)| (from.into(), to.into())),
            });
            assert_eq!(found, expected, "{source} {target}");
        }
    }

    #[test]
    fn path_helpers_preserve_trailing_slashes_and_dots() {
        assert_eq!(container_path("web:/etc"), Some(("web", "/etc")));
        assert_eq!(container_path("./web:/etc"), None);
        assert_eq!(container_path("/web:/etc"), None);
        assert_eq!(container_path("file"), None);
        assert_eq!(absolute("/here", "a/../b/"), "/here/b/");
        assert_eq!(absolute("/here", "."), "/here/.");
        assert_eq!(absolute("/", "."), "/.");
        assert_eq!(split("/a/b/."), ("/a/b".into(), ".".into()));
        assert_eq!(split("/a"), ("/".into(), "a".into()));
        assert_eq!(base_name("/a/b/"), "b");
        assert_eq!(rebase_resolved("/a/link", "/x/real"), ("/x/real".into(), Some("link".into())));
        assert_eq!(rebase_resolved("/a/link/", "/x/real"), ("/x/real/".into(), Some("link".into())));
        assert_eq!(rebase_resolved("/a/b/.", "/a/b"), ("/a/b/.".into(), None));
    }
}
