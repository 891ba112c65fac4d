//! Reads a file or directory that a stack sends to a remote daemon.

use std::fs::{self, File, Metadata};
use std::io::{self, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use compose_spec::{PackError, Packed};
use model::file_tree::{Access, ENTRIES_MAX, Encoder, Entry, Kind};
use model::{SecretData, SecretSpec};

/// Reads `path`, which may be a symbolic link, as the content of a secret. Links inside a directory stay links, as in
/// a bind mount. Stops as soon as a limit is exceeded.
pub fn pack(path: &Path) -> Result<Packed, PackError> {
    let metadata = match fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(PackError::Missing),
        result => result.map_err(unreadable(path))?,
    };

    let data = if metadata.is_dir() {
        let mut encoder = Encoder::default();
        add_entries(path, Path::new(""), &mut encoder)?;
        encoder.finish()
    } else {
        read_file(path, &metadata)?
    };
    Ok(Packed { access: access(&metadata), data: SecretData::new(data) })
}

/// Adds what is in `directory`, whose path in the tree is `prefix`, sorted by name.
fn add_entries(directory: &Path, prefix: &Path, encoder: &mut Encoder) -> Result<(), PackError> {
    let listed = fs::read_dir(directory).map_err(unreadable(directory))?.take(ENTRIES_MAX + 1);
    let names: io::Result<Vec<_>> = listed.map(|entry| entry.map(|entry| entry.file_name())).collect();
    let mut names = names.map_err(unreadable(directory))?;
    names.sort();

    for name in names {
        let path = directory.join(&name);
        let metadata = fs::symlink_metadata(&path).map_err(unreadable(&path))?;
        let (kind, content) = if metadata.is_dir() {
            (Kind::Directory, Vec::new())
        } else if metadata.is_symlink() {
            (Kind::Symlink, fs::read_link(&path).map_err(unreadable(&path))?.into_os_string().into_vec())
        } else {
            (Kind::File, read_file(&path, &metadata)?)
        };

        let inner = prefix.join(&name);
        let entry = Entry { kind, access: access(&metadata), path: inner.as_os_str().as_bytes(), content: &content };
        encoder.push(&entry).map_err(|_| PackError::TooLarge)?;
        if kind == Kind::Directory {
            add_entries(&path, &inner, encoder)?;
        }
    }
    Ok(())
}

fn read_file(path: &Path, metadata: &Metadata) -> Result<Vec<u8>, PackError> {
    if !metadata.is_file() {
        return Err(PackError::Special(path.to_owned()));
    }

    let file = File::open(path).map_err(unreadable(path))?;
    let mut content = Vec::new();
    file.take(SecretSpec::MAX_SIZE as u64 + 1).read_to_end(&mut content).map_err(unreadable(path))?;
    if content.len() > SecretSpec::MAX_SIZE {
        return Err(PackError::TooLarge);
    }
    Ok(content)
}

fn access(metadata: &Metadata) -> Access {
    Access::of_copy(metadata.mode(), metadata.uid(), metadata.gid())
}

fn unreadable(path: &Path) -> impl FnOnce(io::Error) -> PackError {
    move |error| PackError::Unreadable { path: path.to_owned(), reason: error.to_string() }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn directory_keeps_modes_links_and_empty_subdirectories() {
        let root = tempfile::tempdir().unwrap();
        fs::create_dir_all(root.path().join("bin/empty")).unwrap();
        fs::write(root.path().join("bin/run"), "true").unwrap();
        fs::set_permissions(root.path().join("bin/run"), fs::Permissions::from_mode(0o755)).unwrap();
        symlink("/etc", root.path().join("link")).unwrap();

        let packed = pack(root.path()).unwrap();
        let entries = model::file_tree::decode(packed.data.reveal()).unwrap();
        let paths = Vec::from_iter(entries.iter().map(|entry| String::from_utf8_lossy(entry.path)));
        assert_eq!(paths, ["bin", "bin/empty", "bin/run", "link"]);
        assert_eq!(entries[2].access, Access { mode: 0o755, uid: 0, gid: 0 });
        assert_eq!(entries[3].kind, Kind::Symlink);
        assert_eq!(entries[3].content, b"/etc");
    }

    #[test]
    fn refuses_missing_special_and_large_sources() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("file");
        assert_eq!(pack(&path).unwrap_err(), PackError::Missing);

        let _socket = UnixListener::bind(&path).unwrap();
        assert_eq!(pack(root.path()).unwrap_err(), PackError::Special(path.clone()));
        fs::remove_file(&path).unwrap();

        fs::write(&path, vec![0_u8; SecretSpec::MAX_SIZE + 1]).unwrap();
        assert_eq!(pack(&path).unwrap_err(), PackError::TooLarge);
        fs::remove_file(&path).unwrap();

        for number in 0..=ENTRIES_MAX {
            fs::write(root.path().join(number.to_string()), "").unwrap();
        }
        assert_eq!(pack(root.path()).unwrap_err(), PackError::TooLarge);
    }
}
