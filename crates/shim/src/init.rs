//! The hidden `orca init` command: PID 1 of a container created with `--init`.
//!
//! It runs the container's command as a child, forwards every signal to it, reaps orphaned processes, and exits with
//! the command's exit code. It is single-threaded and uses no async runtime.

use std::ffi::{CString, OsString};
use std::os::unix::ffi::OsStringExt;
use std::process::ExitCode;

use nix::errno::Errno;
use nix::sys::signal::{SigHandler, SigSet, SigmaskHow, Signal, sigprocmask};
use nix::unistd::{ForkResult, Pid, execvp, fork, getpgrp, setpgid};

/// Runs the command in `args` as a child and returns its exit code.
pub fn main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let argv: Vec<CString> = args.filter_map(|arg| CString::new(arg.into_vec()).ok()).collect();
    let Some(program) = argv.first() else {
        eprintln!("orca init: no command to run");
        return ExitCode::from(125);
    };
    let all = SigSet::all();
    let mut before = SigSet::empty();
    if let Err(errno) = sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), Some(&mut before)) {
        eprintln!("orca init: cannot block signals: {}", errno.desc());
        return ExitCode::from(125);
    }

    // SAFETY: this process is single-threaded.
    match unsafe { fork() } {
        Ok(ForkResult::Child) => exec_child(program, &argv, &before),
        Ok(ForkResult::Parent { child }) => supervise(child, &all),
        Err(errno) => {
            eprintln!("orca init: cannot fork: {}", errno.desc());
            ExitCode::from(125)
        }
    }
}

/// Waits until it is killed. This is the command of a container that only holds a PID namespace. It blocks signals,
/// because the other containers may send them to every process.
pub fn pause() -> ! {
    let _ = SigSet::all().thread_block();
    loop {
        std::thread::park();
    }
}

/// Executes the command in the child, in a new process group. If there is a terminal, the group becomes its foreground
/// group, so that keyboard input and signals reach the command.
fn exec_child(program: &CString, argv: &[CString], mask: &SigSet) -> ExitCode {
    let _ = setpgid(Pid::from_raw(0), Pid::from_raw(0));
    // Signals are still blocked, so SIGTTOU cannot stop this background process. ENOTTY means that there is no
    // terminal.
    let _ = nix::unistd::tcsetpgrp(std::io::stdin(), getpgrp());

    // Rust's runtime ignores SIGPIPE, and an ignored signal stays ignored across execve(2).
    // SAFETY: SIG_DFL installs no handler.
    let _ = unsafe { nix::sys::signal::signal(Signal::SIGPIPE, SigHandler::SigDfl) };
    let _ = sigprocmask(SigmaskHow::SIG_SETMASK, Some(mask), None);
    let errno = match execvp(program, argv) {
        Err(errno) => errno,
        Ok(never) => match never {},
    };
    eprintln!("orca init: exec {program:?}: {}", errno.desc());
    ExitCode::from(if errno == Errno::ENOENT { 127 } else { 126 })
}

fn supervise(child: Pid, all: &SigSet) -> ExitCode {
    loop {
        // SAFETY: sigwaitinfo(2) reads a valid signal set and accepts a null info pointer.
        let signal = unsafe { libc::sigwaitinfo(all.as_ref(), std::ptr::null_mut()) };
        match signal {
            libc::SIGCHLD => {
                if let Some(code) = reap(child) {
                    return ExitCode::from(code);
                }
            }
            // The wait was interrupted, so there is no signal to forward.
            ..=0 => {}
            signal => crate::cgroup::send_signal(child.as_raw(), signal),
        }
    }
}

/// Reaps all exited children. Returns the exit code of `child` if it is among them.
fn reap(child: Pid) -> Option<u8> {
    let mut code = None;
    loop {
        let mut status = 0;
        // nix's wrapper reaps a process that was killed by a real-time signal, but then returns an error.
        // SAFETY: waitpid(2) writes to one valid integer.
        let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
        if pid <= 0 {
            return code;
        }

        if pid == child.as_raw() {
            let value =
                if libc::WIFSIGNALED(status) { 128 + libc::WTERMSIG(status) } else { libc::WEXITSTATUS(status) };
            code = Some(u8::try_from(value).unwrap_or(u8::MAX));
        }
    }
}
