//! Lexical handling of slash-separated paths. Symlinks are not resolved.

/// Normalizes `.`, `..` and repeated slashes in a path, like Go's `path.Clean`.
pub fn clean(path: &str) -> String {
    let rooted = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if rooted => {}
            name => parts.push(name),
        }
    }

    match (rooted, parts.join("/")) {
        (true, joined) => format!("/{joined}"),
        (false, joined) if joined.is_empty() => ".".into(),
        (false, joined) => joined,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cleans_absolute_and_relative_paths() {
        for (given, expected) in [("", "."), ("a/..", "."), ("a/../../../b", "../../b"), ("//../a/./b/", "/a/b")] {
            assert_eq!(clean(given), expected, "{given}");
        }
    }
}
