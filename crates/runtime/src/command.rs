//! Looks up and executes a command inside the container. Distinguishes "not found" from "not executable", as Docker
//! does.

use std::convert::Infallible;
use std::ffi::{CString, OsString};
use std::fs::File;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use elf::endian::AnyEndian;
use elf::file::FileHeader;
use elf::segment::SegmentTable;
use nix::errno::Errno;
use oci_spec::runtime::Process;
use rustix::fs::FileType;

use crate::error::{Error, Result};
use crate::fork;

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// How much of a script the kernel reads to find its interpreter.
const SCRIPT_HEAD_BYTES: usize = 256;
/// How much of a program is read to find its segments. Linkers put their table right after the file header.
const ELF_HEAD_BYTES: usize = 4096;

/// The arguments of execve(2).
pub struct Command {
    path: CString,
    args: Vec<CString>,
    env: Vec<CString>,
}

impl Command {
    /// Finds the command of `process`, searching the `PATH` in `env` if necessary.
    pub fn find(process: &Process, env: &[String]) -> Result<Self> {
        let args = process.args().as_deref().unwrap_or_default();
        let Some(name) = args.first().filter(|name| !name.is_empty()) else {
            return Err(not_found(Path::new(""), "no command specified: process.args in config.json is empty"));
        };

        let path = locate(name, env)?;
        let variables = environment(env).into_iter().map(|(name, value)| format!("{name}={value}"));
        Ok(Self {
            path: c_string(path.into_os_string().into_vec())?,
            args: args.iter().map(String::as_str).map(c_string).collect::<Result<_>>()?,
            env: variables.map(c_string).collect::<Result<_>>()?,
        })
    }

    /// Replaces the process with the command.
    ///
    /// As with runc, a command that the kernel rejects counts as started: the reason goes to its standard error, and it
    /// exits with 1.
    pub fn execute(&self) -> ! {
        let mut line = format!("exec {}: {}\n", self.path.to_string_lossy(), self.replace_process());

        let script = File::open(OsString::from_vec(self.path.to_bytes().into())).ok();
        if script.and_then(|file| script_interpreter(&file)).is_some_and(|name| name.ends_with(b"\r")) {
            line += "The script has Windows line endings (CRLF). Save it with LF, and build the image again.\n";
        }
        let _ = rustix::io::write(std::io::stderr(), line.as_bytes());
        fork::exit(1)
    }

    /// Replaces the process with the command, or returns why the kernel has rejected it.
    pub fn try_execute(&self) -> Result<Infallible> {
        let reason = self.replace_process();
        Err(Error::CommandNotExecutable { name: self.path.to_string_lossy().into_owned().into(), reason })
    }

    fn replace_process(&self) -> String {
        let Err(errno) = nix::unistd::execve(&self.path, &self.args, &self.env);
        errno.desc().to_lowercase()
    }
}

/// Checks that the executable `name` exists, and also the interpreter of a script or a dynamically linked program.
pub fn check_with_interpreter(name: &str, env: &[String]) -> Result<()> {
    let path = locate(name, env)?;
    // A program need not be readable.
    let Ok(file) = File::open(&path) else { return Ok(()) };
    let Some(interpreter) = script_interpreter(&file).or_else(|| elf_interpreter(&file)) else { return Ok(()) };

    let interpreter = PathBuf::from(OsString::from_vec(interpreter));
    let reason = format!("its interpreter {interpreter:?} cannot be executed");
    check_executable(interpreter).map(drop).map_err(|_| Error::CommandNotExecutable { name: path, reason })
}

/// Returns the path after `#!` (execve(2), "Interpreter scripts").
fn script_interpreter(file: &File) -> Option<Vec<u8>> {
    let head = read_at(file, 0, SCRIPT_HEAD_BYTES)?;
    let line = head.strip_prefix(b"#!")?.split(|byte| b"\n\0".contains(byte)).next()?;
    line.split(|byte| b" \t".contains(byte)).find(|word| !word.is_empty()).map(<[u8]>::to_vec)
}

/// Returns the path of the dynamic loader (elf(5), `PT_INTERP`). An image for musl lacks that of glibc.
fn elf_interpreter(file: &File) -> Option<Vec<u8>> {
    let head = read_at(file, 0, ELF_HEAD_BYTES)?;
    let (ident, rest) = head.split_at_checked(elf::abi::EI_NIDENT)?;
    let header = FileHeader::<AnyEndian>::parse_tail(elf::file::parse_ident(ident).ok()?, rest).ok()?;

    let table = head.get(usize::try_from(header.e_phoff).ok()?..)?;
    let mut segments = SegmentTable::new(header.endianness, header.class, table).iter().take(header.e_phnum.into());
    let segment = segments.find(|segment| segment.p_type == elf::abi::PT_INTERP)?;
    let path = read_at(file, segment.p_offset, libc::PATH_MAX as usize)?;
    path.split(|byte| *byte == 0).next().map(<[u8]>::to_vec)
}

fn read_at(file: &File, offset: u64, limit: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; limit];
    let length = file.read_at(&mut bytes, offset).ok()?;
    bytes.truncate(length);
    Some(bytes)
}

/// Returns the path of the executable `name`, searching the `PATH` in `env` if necessary.
fn locate(name: &str, env: &[String]) -> Result<PathBuf> {
    if name.contains('/') { check_executable(name.into()) } else { search(name, env) }
}

/// As in Go's `exec.LookPath`, a file that is not executable does not count as found.
fn search(name: &str, env: &[String]) -> Result<PathBuf> {
    let path = env.iter().rev().find_map(|entry| entry.strip_prefix("PATH=")).unwrap_or(DEFAULT_PATH);
    path.split(':')
        .filter(|directory| !directory.is_empty())
        .find_map(|directory| check_executable(Path::new(directory).join(name)).ok())
        .ok_or_else(|| not_found(Path::new(name), "executable file not found in $PATH"))
}

fn check_executable(path: PathBuf) -> Result<PathBuf> {
    // dockerd derives exit codes from these texts, and expects them in lower case.
    let describe = |error: std::io::Error| error.to_string().to_lowercase();
    // The standard library would use statx(2), which older seccomp profiles deny.
    let reason = match rustix::fs::stat(&path).map_err(std::io::Error::from) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENOTDIR)) => {
            return Err(not_found(&path, &describe(error)));
        }
        Err(error) => describe(error),
        Ok(file) if FileType::from_raw_mode(file.st_mode) == FileType::Directory => "is a directory".to_owned(),
        Ok(file) if file.st_mode & 0o111 == 0 || is_denied(&path) => "permission denied".to_owned(),
        Ok(_) => return Ok(path),
    };
    Err(Error::CommandNotExecutable { name: path, reason })
}

/// Returns whether the kernel says that this process may not execute `path`. If seccomp denies the call, there is no
/// answer. Libraries would then fall back to a check that ignores capabilities.
fn is_denied(path: &Path) -> bool {
    let Ok(path) = CString::new(path.as_os_str().as_encoded_bytes()) else { return false };
    // SAFETY: the path is NUL-terminated and outlives the call.
    let result =
        unsafe { libc::syscall(libc::SYS_faccessat2, libc::AT_FDCWD, path.as_ptr(), libc::X_OK, libc::AT_EACCESS) };
    Errno::result(result) == Err(Errno::EACCES)
}

fn not_found(name: &Path, reason: &str) -> Error {
    Error::CommandNotFound { name: name.to_owned(), reason: reason.to_owned() }
}

fn c_string(text: impl Into<Vec<u8>>) -> Result<CString> {
    CString::new(text).map_err(|_| Error::invalid("process.args", "an argument contains a NUL byte"))
}

/// Parses the `NAME=value` pairs in `entries`, preserving their order. A later value overrides an earlier one. Adds
/// `HOME=/` if `HOME` is unset or empty.
fn environment(entries: &[String]) -> Vec<(&str, &str)> {
    let mut variables: Vec<(&str, &str)> = Vec::with_capacity(entries.len() + 1);
    let usable = |(name, value): &(&str, &str)| !name.is_empty() && !name.contains('\0') && !value.contains('\0');
    for (name, value) in entries.iter().filter_map(|entry| entry.split_once('=')).filter(usable) {
        match variables.iter_mut().find(|(known, _)| *known == name) {
            Some((_, old)) => *old = value,
            None => variables.push((name, value)),
        }
    }

    variables.retain(|(name, value)| *name != "HOME" || !value.is_empty());
    if !variables.iter().any(|(name, _)| *name == "HOME") {
        variables.push(("HOME", "/"));
    }
    variables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_needs_its_interpreter() {
        use std::os::unix::fs::PermissionsExt;

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("run");
        for (text, runs) in [("#! /bin/sh -e\n", true), ("true\n", true), ("#!/bin/sh\r\n", false), ("#!/none", false)]
        {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
            assert_eq!(check_with_interpreter(path.to_str().unwrap(), &[]).is_ok(), runs, "{text:?}");
        }
    }

    #[test]
    fn program_needs_its_loader() {
        check_with_interpreter("/bin/sh", &[]).unwrap();

        let loader = elf_interpreter(&File::open("/bin/sh").unwrap()).unwrap();
        let mut program = std::fs::read("/bin/sh").unwrap();
        let at = program.windows(loader.len()).position(|bytes| bytes == loader).unwrap();
        program[at + 1] = b'?';

        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("sh");
        std::fs::copy("/bin/sh", &path).unwrap();
        std::fs::write(&path, &program).unwrap();
        let error = check_with_interpreter(path.to_str().unwrap(), &[]).unwrap_err();
        assert!(error.to_string().contains("its interpreter"), "{error}");
    }

    #[test]
    fn environment_preserves_order_and_adds_home() {
        let entries = ["PATH=/bin", "B=1", "no equals", "A=", "=x", "B=2=3"].map(str::to_owned);
        assert_eq!(environment(&entries), [("PATH", "/bin"), ("B", "2=3"), ("A", ""), ("HOME", "/")]);
        let entries = ["HOME=", "C=1"].map(str::to_owned);
        assert_eq!(environment(&entries), [("C", "1"), ("HOME", "/")]);
        let entries = ["HOME=/h", "C=1"].map(str::to_owned);
        assert_eq!(environment(&entries), [("HOME", "/h"), ("C", "1")]);
    }
}
