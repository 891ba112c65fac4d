//! The hidden `orca env` command. Runs a command with environment variables that are read from files, so that their
//! values never appear in a configuration on disk.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

/// Executes a command given as `[NAME=FILE]... -- COMMAND [ARG]...`. Each variable is set to the exact contents of its
/// file, without trimming.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut variables = Vec::new();
    for arg in args.by_ref().take_while(|arg| arg != "--") {
        let text = arg.to_string_lossy();
        let (name, path) = text.split_once('=').unwrap_or_default();
        match std::fs::read(path) {
            Ok(value) => variables.push((name.to_owned(), OsString::from_vec(value))),
            Err(error) => {
                eprintln!("orca env: cannot read {path:?}: {error}");
                return ExitCode::from(125);
            }
        }
    }

    let Some(program) = args.next() else {
        eprintln!("orca env: no command to run");
        return ExitCode::from(125);
    };
    let error = Command::new(&program).args(args).envs(variables).exec();
    eprintln!("orca env: exec {program:?}: {error}");
    ExitCode::from(if error.kind() == ErrorKind::NotFound { 127 } else { 126 })
}
