//! `guest ROOTFS`: boots a [`Guest`] for a program that is not written in Rust, and removes it when the input ends.
//!
//! The requests on standard input are `on`, `off`, `upload FILE` and `run SCRIPT`. Each gets a reply on standard
//! output, which is empty except for a script's output. Both end with a NUL byte. A failure ends the program.

use std::io::{self, BufRead, Write};
use std::path::Path;
use std::process::ExitCode;

use testkit::Guest;

fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [rootfs] = arguments.as_slice() else {
        eprintln!("usage: guest ROOTFS");
        return ExitCode::from(2);
    };

    if let Err(error) = serve(Path::new(rootfs)) {
        eprintln!("guest: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

fn serve(rootfs: &Path) -> io::Result<()> {
    let mut guest = Guest::boot(&rootfs.canonicalize()?);
    let mut stdout = io::stdout();

    for request in io::stdin().lock().split(0) {
        let reply = execute(&mut guest, &String::from_utf8_lossy(&request?))?;
        write!(stdout, "{reply}\0")?;
        stdout.flush()?;
    }
    Ok(())
}

fn execute(guest: &mut Guest, request: &str) -> io::Result<String> {
    match request.split_once(' ').unwrap_or((request, "")) {
        ("on", "") => guest.power_on(),
        ("off", "") => guest.shut_down(),
        ("upload", file) => guest.upload(Path::new(file)),
        ("run", script) => return Ok(guest.run(script)),
        _ => return Err(io::Error::other(format!("unknown request {request:?}: expected on, off, upload or run"))),
    }
    Ok(String::new())
}
