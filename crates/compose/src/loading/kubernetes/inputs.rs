//! Reads manifests from files, directories and standard input.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use kube::Input;
use model::input::FILE_MAX;

use crate::error::{Error, Result};

/// The maximum number of entries below a directory. This also ends a loop of symbolic links.
const ENTRIES_MAX: usize = 10_000;

/// Reads the manifests at `paths`, in order. The path `-` stands for `stdin`.
///
/// # Errors
/// Fails if a file is empty, a path has no manifests, or the total exceeds [`FILE_MAX`].
pub fn read(paths: &[PathBuf], mut stdin: impl Read) -> Result<Vec<Input>> {
    let mut reader = Reader { inputs: Vec::new(), bytes_left: FILE_MAX };
    for path in paths {
        let first = reader.inputs.len();
        let is_stdin = path.as_os_str() == "-";
        let path = if is_stdin { Path::new("standard input") } else { path.as_path() };

        if is_stdin {
            reader.add(path, &mut stdin)?;
        } else {
            for file in list(path).map_err(|error| unreadable(path, error))? {
                reader.add(&file, File::open(&file).map_err(|error| unreadable(&file, error))?)?;
            }
        }

        if !reader.inputs[first..].iter().any(has_content) {
            return Err(Error::NoManifests(path.display().to_string()));
        }
    }
    Ok(reader.inputs)
}

struct Reader {
    inputs: Vec<Input>,
    bytes_left: u64,
}

impl Reader {
    fn add(&mut self, path: &Path, source: impl Read) -> Result<()> {
        let mut bytes = Vec::new();
        source.take(self.bytes_left + 1).read_to_end(&mut bytes).map_err(|error| unreadable(path, error))?;
        let too_large = || unreadable(path, io::Error::other(format!("the manifests exceed {} MiB", FILE_MAX >> 20)));
        self.bytes_left = self.bytes_left.checked_sub(bytes.len() as u64).ok_or_else(too_large)?;

        let name = path.display().to_string();
        if bytes.is_empty() {
            return Err(Error::NoManifests(name));
        }
        self.inputs.push(Input { name, bytes });
        Ok(())
    }
}

fn unreadable(path: &Path, source: io::Error) -> Error {
    Error::File { action: "read", path: path.to_owned(), source }
}

fn has_content(input: &Input) -> bool {
    let mut lines = input.bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.any(|line| !line.is_empty() && line != b"---" && !line.starts_with(b"#"))
}

/// Returns the YAML and JSON files below `root` by name, or `root` itself if it is not a directory.
fn list(root: &Path) -> io::Result<Vec<PathBuf>> {
    if !root.is_dir() {
        return Ok(vec![root.to_owned()]);
    }

    let mut files = Vec::new();
    let mut directories = vec![root.to_owned()];
    let mut count = 0;
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            count += 1;
            if count > ENTRIES_MAX {
                return Err(io::Error::other(format!("it has more than {ENTRIES_MAX} entries")));
            }
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }

            // A broken link is an error, because skipping it would prune its workloads.
            let path = entry.path();
            let metadata = path.metadata().map_err(|error| io::Error::other(format!("{}: {error}", path.display())))?;
            let is_manifest = matches!(path.extension().and_then(|it| it.to_str()), Some("yaml" | "yml" | "json"));
            if metadata.is_dir() {
                directories.push(path);
            } else if metadata.is_file() && is_manifest {
                files.push(path);
            }
        }
    }

    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_is_read_in_order_and_an_empty_source_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let paths = [root.to_owned(), "-".into()];
        assert!(matches!(read(&paths, "piped".as_bytes()), Err(Error::NoManifests(_))));

        fs::create_dir(root.join("a")).unwrap();
        for name in ["b.yml", "a/z.json", ".hidden.yaml", "NOTES.txt"] {
            fs::write(root.join(name), name).unwrap();
        }
        let inputs = read(&paths, "piped".as_bytes()).unwrap();
        let texts = Vec::from_iter(inputs.into_iter().map(|input| String::from_utf8(input.bytes).unwrap()));
        assert_eq!(texts, ["a/z.json", "b.yml", "piped"]);

        for stdin in ["", "\n---\n# Source: chart/templates/web.yaml\n"] {
            assert!(matches!(read(&paths, stdin.as_bytes()), Err(Error::NoManifests(_))));
        }
        fs::write(root.join("b.yml"), "").unwrap();
        assert!(matches!(read(&paths, "piped".as_bytes()), Err(Error::NoManifests(_))));
    }

    #[test]
    fn endless_sources_are_errors() {
        assert!(matches!(read(&["-".into()], io::repeat(b'x')), Err(Error::File { .. })));

        let directory = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(".", directory.path().join("loop")).unwrap();
        assert!(list(directory.path()).is_err());
    }
}
