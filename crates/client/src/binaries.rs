//! Finds the binary to install on a Linux server.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use oci::Digest;

/// The architectures that Orca is built for, as `uname -m` prints them, with their `e_machine` in elf(5).
const MACHINES: [(&str, u16); 2] = [("x86_64", 62), ("aarch64", 183)];

/// The file in a release directory that lists the checksums of the other files.
const CHECKSUMS: &str = "SHA256SUMS";

/// Text that every release contains: the name of the service through which it is upgraded.
const SIGNATURE: &[u8] = b"orca.daemon.v1.Daemon";

/// The most bytes that are read from a file or unpacked from a tarball.
const SIZE_MAX: u64 = 1 << 30;

/// The error returned when there is no usable binary for an architecture.
#[derive(Debug, thiserror::Error)]
#[error("no Orca binary for Linux on {architecture}: {reason}")]
pub struct Error {
    architecture: String,
    reason: String,
}

/// Where to look for server binaries.
#[derive(Debug, Clone)]
pub struct Source {
    /// The binary, tarball or release directory that the user named. If it is set, no other place is searched.
    pub given: Option<PathBuf>,
    /// Whether the running executable contains the daemon.
    pub has_daemon: bool,
}

/// A Linux executable of the requested architecture.
pub struct Binary {
    /// The binary or tarball that it was read from.
    pub origin: PathBuf,
    /// The executable itself.
    pub bytes: Vec<u8>,
}

impl Source {
    /// Reads the binary for `architecture`, as `uname -m` prints it. This blocks on the disk.
    ///
    /// Without a given path, it is the running executable if that fits, or else `PREFIX/lib/orca/orca-linux-ARCH`.
    ///
    /// # Errors
    /// Fails if there is no such file, if it is not a whole Orca binary for that system, or if it does not
    /// match `SHA256SUMS` next to it.
    pub fn find(&self, architecture: &str) -> Result<Binary, Error> {
        self.load(architecture).map_err(|reason| Error { architecture: architecture.to_owned(), reason })
    }

    fn load(&self, architecture: &str) -> Result<Binary, String> {
        if !MACHINES.iter().any(|(name, _)| *name == architecture) {
            return Err("Orca runs on x86_64 and aarch64 only".into());
        }

        let is_release = self.given.as_deref().is_some_and(Path::is_dir);
        let origin = match &self.given {
            Some(directory) if is_release => tarball_in(directory, architecture)?,
            Some(file) => file.clone(),
            None => self.installed(architecture)?,
        };

        let mut bytes = std::fs::File::open(&origin).and_then(read_all).map_err(|error| unreadable(&origin, &error))?;
        verify(&origin, &bytes, is_release)?;
        if bytes.starts_with(b"\x1f\x8b") {
            bytes = unpack(&bytes).map_err(|error| unreadable(&origin, &error))?;
        }

        match architecture_of(&bytes) {
            Some(found) if found == architecture => {
                check_contents(&origin, &bytes)?;
                Ok(Binary { origin, bytes })
            }
            found => Err(format!(
                "{} is built for {}; give a release directory, which has every architecture",
                origin.display(),
                found.unwrap_or("another system")
            )),
        }
    }

    fn installed(&self, architecture: &str) -> Result<PathBuf, String> {
        let program = std::env::current_exe().and_then(|path| path.canonicalize());
        let program = program.map_err(|error| format!("cannot find the running executable: {error}"))?;
        if self.has_daemon && std::env::consts::ARCH == architecture {
            return Ok(program);
        }

        let prefix = program.ancestors().nth(2).unwrap_or(Path::new("/"));
        let path = prefix.join(format!("lib/orca/orca-linux-{architecture}"));
        if !path.exists() {
            return Err(format!(
                "{} does not exist; install Orca with install.sh, or give a binary, tarball or release directory",
                path.display()
            ));
        }
        Ok(path)
    }
}

/// Returns the architecture of a 64-bit little-endian ELF file from its first 20 bytes, if Orca supports it.
pub fn architecture_of(executable: &[u8]) -> Option<&'static str> {
    let machine = executable.get(18..20).filter(|_| executable.starts_with(b"\x7fELF\x02\x01"))?;
    MACHINES.iter().find(|(_, number)| machine == number.to_le_bytes()).map(|(name, _)| *name)
}

/// Checks what can be checked without running the executable, which may be for another machine.
fn check_contents(origin: &Path, executable: &[u8]) -> Result<(), String> {
    if declared_size(executable).is_none_or(|size| size > executable.len() as u64) {
        return Err(format!("{} is truncated; download or copy it again", origin.display()));
    }
    if memchr::memmem::find(executable, SIGNATURE).is_none() {
        return Err(format!("{} is not Orca; give a binary or tarball of a release", origin.display()));
    }
    Ok(())
}

/// Returns the end of the section header table, which linkers put last. See `e_shoff` in elf(5).
fn declared_size(executable: &[u8]) -> Option<u64> {
    let offset = u64::from_le_bytes(executable.get(40..48)?.try_into().ok()?);
    let entry_size = u16::from_le_bytes(executable.get(58..60)?.try_into().ok()?);
    let entries = u16::from_le_bytes(executable.get(60..62)?.try_into().ok()?);
    offset.checked_add(u64::from(entry_size) * u64::from(entries))
}

fn unreadable(path: &Path, error: &io::Error) -> String {
    format!("cannot read {}: {error}", path.display())
}

fn read_all(reader: impl Read) -> io::Result<Vec<u8>> {
    model::input::read(reader, SIZE_MAX)
}

fn tarball_in(directory: &Path, architecture: &str) -> Result<PathBuf, String> {
    let suffix = format!("-linux-{architecture}.tar.gz");
    let entries = std::fs::read_dir(directory).map_err(|error| unreadable(directory, &error))?;
    let names = entries.flatten().filter_map(|entry| entry.file_name().into_string().ok());
    let mut names: Vec<String> = names.filter(|name| name.starts_with("orca-") && name.ends_with(&suffix)).collect();
    names.sort();

    match names.as_slice() {
        [name] => Ok(directory.join(name)),
        [] => Err(format!("{} has no orca-VERSION{suffix}; download it from the release", directory.display())),
        _ => Err(format!("{} has several releases ({}); keep only one", directory.display(), names.join(", "))),
    }
}

/// Compares a file with its line in the [`CHECKSUMS`] next to it. Unless `is_required`, the line may be missing.
fn verify(file: &Path, bytes: &[u8], is_required: bool) -> Result<(), String> {
    let list = file.with_file_name(CHECKSUMS);
    let text = match std::fs::File::open(&list).and_then(model::text::read) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
        Err(error) => return Err(unreadable(&list, &error)),
    };

    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    let listed = lines.find(|(_, name)| Path::new(name.trim_start_matches([' ', '*'])).file_name() == file.file_name());
    match listed {
        Some((checksum, _)) if checksum == Digest::sha256(bytes).hex() => Ok(()),
        Some(_) => Err(format!("{} does not match {}; download it again", file.display(), list.display())),
        None if is_required => {
            Err(format!("{} has no checksum; download {CHECKSUMS} from the same release", file.display()))
        }
        None => Ok(()),
    }
}

/// Returns `NAME/bin/orca` from a compressed tarball.
fn unpack(tarball: &[u8]) -> io::Result<Vec<u8>> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(tarball));
    let mut binary = None;
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.path()?.ends_with("bin/orca") {
            binary = Some(read_all(entry)?);
        }
    }

    // The decoder verifies gzip's checksum only at the end.
    io::copy(&mut archive.into_inner(), &mut io::sink())?;
    binary.ok_or_else(|| io::Error::other("the archive has no bin/orca"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARBALL: &str = "orca-1.0.0-linux-aarch64.tar.gz";

    fn arm_binary() -> Vec<u8> {
        let mut bytes = b"\x7fELF\x02\x01".to_vec();
        bytes.resize(64, 0);
        bytes[18] = 183;
        bytes.extend(SIGNATURE);
        bytes
    }

    fn release() -> tempfile::TempDir {
        let mut header = tar::Header::new_gnu();
        header.set_size(arm_binary().len() as u64);
        let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast()));
        archive.append_data(&mut header, "orca-1.0.0/bin/orca", arm_binary().as_slice()).unwrap();
        let bytes = archive.into_inner().unwrap().finish().unwrap();

        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(CHECKSUMS), format!("{}  {TARBALL}\n", Digest::sha256(&bytes).hex())).unwrap();
        std::fs::write(dir.path().join(TARBALL), bytes).unwrap();
        std::fs::write(dir.path().join("orca"), arm_binary()).unwrap();
        dir
    }

    fn find(given: &Path, architecture: &str) -> Result<Vec<u8>, String> {
        let source = Source { given: Some(given.into()), has_daemon: true };
        source.find(architecture).map(|binary| binary.bytes).map_err(|error| error.to_string())
    }

    #[test]
    fn directory_tarball_and_file_give_only_their_architecture() {
        let dir = release();
        for (name, words) in [("", "has no orca-VERSION"), (TARBALL, "for aarch64"), ("orca", "for aarch64")] {
            let path = dir.path().join(name);
            assert_eq!(find(&path, "aarch64").unwrap(), arm_binary());
            assert!(find(&path, "x86_64").unwrap_err().contains(words), "{name}");
        }

        assert!(find(dir.path(), "armv7l").unwrap_err().contains("x86_64 and aarch64 only"));
        assert!(find(&dir.path().join(CHECKSUMS), "x86_64").unwrap_err().contains("another system"));
    }

    #[test]
    fn release_must_match_its_checksums() {
        let dir = release();
        std::fs::write(dir.path().join(TARBALL), arm_binary()).unwrap();
        assert!(find(dir.path(), "aarch64").unwrap_err().contains("does not match"));
        assert!(find(&dir.path().join(TARBALL), "aarch64").unwrap_err().contains("does not match"));

        std::fs::remove_file(dir.path().join(CHECKSUMS)).unwrap();
        assert!(find(dir.path(), "aarch64").unwrap_err().contains("has no checksum"));
    }

    #[test]
    fn truncated_files_and_other_programs_are_refused() {
        let whole = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let check = |bytes: &[u8]| check_contents(Path::new("file"), bytes);

        check(&whole).unwrap();
        assert!(check(&whole[..whole.len() / 2]).unwrap_err().contains("truncated"));
        assert!(check(&whole[..20]).unwrap_err().contains("truncated"));
        assert!(check(&arm_binary()[..64]).unwrap_err().contains("not Orca"));
    }

    #[test]
    fn client_build_does_not_offer_itself() {
        let installed = |has_daemon| Source { given: None, has_daemon }.installed(std::env::consts::ARCH);
        assert_eq!(installed(true).unwrap(), std::env::current_exe().unwrap());
        assert!(installed(false).unwrap_err().contains("lib/orca/orca-linux-"));
    }
}
