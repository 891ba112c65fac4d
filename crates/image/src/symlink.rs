//! Resolves symlinks within a file tree, reading each link through a callback. Pure.

/// Maximum number of symlinks to follow, as in Linux.
pub const SYMLINK_LIMIT: usize = 40;

/// The error returned when a path cannot be resolved.
#[derive(Debug)]
pub enum ResolveError<E> {
    /// The path has a symlink loop, or too many symlinks.
    TooManyLinks,
    /// The callback failed to read a path.
    Failed(E),
}

/// Resolves the symlinks in `path` without leaving the tree. Components that do not exist are appended unchanged. A
/// symlink in the final component is followed only if `follow_last` is set.
///
/// `read_link` returns the target if the given path is a symlink. Paths have no leading or trailing slash, and `..`
/// stops at the root.
pub fn follow<E>(
    path: &[u8],
    follow_last: bool,
    mut read_link: impl FnMut(&[u8]) -> Result<Option<Vec<u8>>, E>,
) -> Result<Vec<u8>, ResolveError<E>> {
    let mut done: Vec<Vec<u8>> = Vec::new();
    let mut todo: Vec<Vec<u8>> = Vec::new();
    let push = |todo: &mut Vec<Vec<u8>>, path: &[u8]| {
        todo.extend(path.rsplit(|&b| b == b'/').filter(|part| !matches!(*part, b"" | b".")).map(<[u8]>::to_vec));
    };
    push(&mut todo, path);

    let mut links = 0;
    while let Some(part) = todo.pop() {
        if part == b".." {
            done.pop();
            continue;
        }

        done.push(part);
        if todo.is_empty() && !follow_last {
            break;
        }

        let Some(target) = read_link(&done.join(&b'/')).map_err(ResolveError::Failed)? else { continue };
        links += 1;
        if links > SYMLINK_LIMIT {
            return Err(ResolveError::TooManyLinks);
        }

        if target.starts_with(b"/") {
            done.clear();
        } else {
            done.pop();
        }
        push(&mut todo, &target);
    }
    Ok(done.join(&b'/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resolve(path: &str, follow_last: bool) -> Option<String> {
        let read_link = |path: &[u8]| -> Result<Option<Vec<u8>>, ()> {
            Ok(match path {
                b"abs" => Some(b"/a/b".to_vec()),
                b"a/up" => Some(b"../../../c".to_vec()),
                b"loop" => Some(b"loop".to_vec()),
                _ => None,
            })
        };
        follow(path.as_bytes(), follow_last, read_link).ok().map(|path| String::from_utf8(path).unwrap())
    }

    #[test]
    fn symlinks_cannot_escape_root() {
        assert_eq!(resolve("abs/./x/", true).as_deref(), Some("a/b/x"));
        assert_eq!(resolve("abs", false).as_deref(), Some("abs"));
        assert_eq!(resolve("a/up/y", true).as_deref(), Some("c/y"));
        assert_eq!(resolve("../../z", true).as_deref(), Some("z"));
        assert_eq!(resolve("loop", true), None);
        assert_eq!(resolve("loop", false).as_deref(), Some("loop"));
    }
}
