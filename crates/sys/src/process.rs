//! Reads processes from `/proc`, and recognizes them even if a PID is reused.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

/// What a process does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProcessState {
    /// It runs or waits.
    Active,
    /// A signal or a tracer has stopped its first thread, or that thread has exited alone.
    Stopped,
    /// Its parent has yet to reap it.
    Exited,
}

/// A process (proc_pid_stat(5)). Times are in clock ticks.
#[derive(Debug, Clone, Copy)]
pub struct Process {
    pub pid: i32,
    pub parent: i32,
    pub session: i32,
    pub state: ProcessState,
    pub ignores_hangup: bool,
    pub started: u64,
    pub cpu: u64,
    /// The CPU time of the children that it has reaped.
    pub reaped_cpu: u64,
    pub threads: u64,
    pub resident_pages: u64,
    /// The inode of its mount namespace, or `None` if the caller may not inspect it.
    pub mounts: Option<u64>,
}

impl Process {
    /// Reads all processes that have not exited.
    pub fn all() -> impl Iterator<Item = Self> {
        Self::all_with_zombies().filter(|process| process.state != ProcessState::Exited)
    }

    /// Reads all processes that have not been reaped.
    pub fn all_with_zombies() -> impl Iterator<Item = Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        entries.filter_map(|entry| Self::read_any(entry.file_name().to_str()?.parse().ok()?))
    }

    /// Reads a process. Returns `None` if it has exited.
    pub fn read(pid: i32) -> Option<Self> {
        Self::read_any(pid).filter(|process| process.state != ProcessState::Exited)
    }

    fn read_any(pid: i32) -> Option<Self> {
        // The process chooses its name, which may contain any bytes.
        let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let fields = Vec::from_iter(text.rsplit_once(") ")?.1.split_ascii_whitespace());
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();

        // A process whose first thread has exited also looks like a zombie.
        let threads = field(20)?;
        let state = match fields[0] {
            "Z" | "X" if threads <= 1 => ProcessState::Exited,
            "Z" | "X" | "T" | "t" => ProcessState::Stopped,
            _ => ProcessState::Active,
        };

        Some(Self {
            pid,
            parent: i32::try_from(field(4)?).ok()?,
            session: i32::try_from(field(6)?).ok()?,
            state,
            ignores_hangup: field(33).is_some_and(|ignored| ignored & 1 == 1),
            started: field(22)?,
            cpu: field(14)? + field(15)?,
            reaped_cpu: field(16)? + field(17)?,
            threads,
            resident_pages: field(24)?,
            mounts: fs::metadata(format!("/proc/{pid}/ns/mnt")).ok().map(|file| file.ino()),
        })
    }

    /// Reads a process, unless its PID has passed to another one.
    pub fn find((pid, started): (i32, u64)) -> Option<Self> {
        Self::read(pid).filter(|process| process.started == started)
    }

    /// Returns the device and inode of the root of its mount namespace. `..` leads out of another process's chroot.
    pub fn root(&self) -> Option<(u64, u64)> {
        let root = fs::metadata(format!("/proc/{}/root{}", self.pid, "/..".repeat(64))).ok()?;
        Some((root.dev(), root.ino()))
    }

    /// Sends `SIGKILL` to this process, and never to one that has got its PID since.
    pub fn kill(&self) {
        let handle = Pid::from_raw(self.pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        if let Some(handle) = handle.filter(|_| Self::find((self.pid, self.started)).is_some()) {
            // The process may have exited.
            let _ = pidfd_send_signal(handle, Signal::KILL);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_cannot_shift_the_fields() {
        let thread = std::thread::spawn(|| {
            let started = || Process::read(rustix::thread::gettid().as_raw_nonzero().get()).unwrap().started;
            let before = started();
            rustix::thread::set_name(c"a) Z 1 \xff").unwrap();
            assert_eq!(started(), before);
        });
        thread.join().unwrap();
    }
}
