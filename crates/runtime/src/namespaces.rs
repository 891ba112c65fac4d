//! Creates, joins and initializes namespaces (namespaces(7)).

use std::fs::{self, File};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns, unshare};
use oci_spec::runtime::{Linux, LinuxNamespace, LinuxNamespaceType as Kind, Spec};

use crate::error::{Error, Result};

/// The flag of time namespaces, which nix does not define.
pub const CLONE_NEWTIME: CloneFlags = CloneFlags::from_bits_retain(libc::CLONE_NEWTIME);

/// The namespaces in which a process differs from the caller.
pub struct Namespaces {
    /// The kinds that the configuration names, even if their path leads to the caller's namespace.
    listed: CloneFlags,
    new: CloneFlags,
    existing: Vec<Existing>,
}

struct Existing {
    flag: CloneFlags,
    path: PathBuf,
    file: File,
}

impl Existing {
    /// Opens the namespace at `path`. Returns `None` if the caller is in it, because joining it again needs privileges.
    fn open(kind: Kind, path: &Path) -> io::Result<Option<Self>> {
        let file = File::open(path)?;
        let theirs = file.metadata()?;
        let ours = fs::metadata(own_path(kind))?;

        let differs = (theirs.dev(), theirs.ino()) != (ours.dev(), ours.ino());
        Ok(differs.then(|| Self { flag: flag(kind), path: path.to_owned(), file }))
    }

    fn join(&self) -> Result<()> {
        setns(&self.file, self.flag).map_err(Error::io("join namespace", &self.path))
    }
}

impl Namespaces {
    /// Opens the namespaces of a configuration.
    pub fn open(entries: &[LinuxNamespace]) -> Result<Self> {
        let mut namespaces = Self { listed: CloneFlags::empty(), new: CloneFlags::empty(), existing: Vec::new() };
        for entry in entries {
            let kind = entry.typ();
            if namespaces.listed.contains(flag(kind)) {
                return Err(Error::invalid("linux.namespaces", format!("{kind} is listed twice")));
            }
            namespaces.listed |= flag(kind);

            match entry.path().as_deref().filter(|path| !path.as_os_str().is_empty()) {
                Some(path) => {
                    namespaces.existing.extend(Existing::open(kind, path).map_err(Error::io("open namespace", path))?)
                }
                None => namespaces.new |= flag(kind),
            }
        }
        Ok(namespaces)
    }

    /// Opens those namespaces of the process `pid` whose kinds are `configured`. The container may have created others,
    /// such as a user namespace in which it chooses what each ID means.
    pub fn of_process(pid: i32, configured: &[LinuxNamespace]) -> Result<Self> {
        let mut existing = Vec::new();
        for kind in configured.iter().map(LinuxNamespace::typ) {
            let path = PathBuf::from(format!("/proc/{pid}/ns/{kind}"));
            existing.extend(Existing::open(kind, &path).map_err(Error::io("open namespace", &path))?);
        }
        Ok(Self { listed: CloneFlags::empty(), new: CloneFlags::empty(), existing })
    }

    /// Returns whether the process gets a new namespace of this kind.
    pub fn creates(&self, kind: CloneFlags) -> bool {
        self.new.contains(kind)
    }

    /// Returns whether the process's namespace of this kind differs from the caller's.
    pub fn has(&self, kind: CloneFlags) -> bool {
        self.creates(kind) || self.joined(kind).next().is_some()
    }

    /// Returns whether the process gets a new user namespace.
    pub fn creates_user(&self) -> bool {
        self.creates(CloneFlags::CLONE_NEWUSER)
    }

    /// Returns whether the process leaves the caller's user namespace.
    pub fn has_user(&self) -> bool {
        self.has(CloneFlags::CLONE_NEWUSER)
    }

    /// Returns whether the configuration names any user namespace.
    pub fn lists_user(&self) -> bool {
        self.listed.contains(CloneFlags::CLONE_NEWUSER)
    }

    /// Returns whether [`join`](Self::join) must be called before the process is forked.
    pub fn needs_helper(&self) -> bool {
        self.has_user() || self.joined(CloneFlags::CLONE_NEWPID).next().is_some()
    }

    /// Returns the namespaces that are created together with the process.
    pub fn clone_flags(&self) -> CloneFlags {
        self.new.difference(CloneFlags::CLONE_NEWCGROUP | CLONE_NEWTIME)
    }

    fn joined(&self, kinds: CloneFlags) -> impl Iterator<Item = &Existing> {
        self.existing.iter().filter(move |namespace| kinds.contains(namespace.flag))
    }

    /// Joins the existing namespaces, except for the cgroup namespace. A process that is forked afterwards therefore
    /// never has the host's root while a container can see it.
    pub fn join(&self) -> Result<()> {
        // Depending on its owner, a namespace can be joined only before or only after the user namespace.
        let mut denied = Vec::new();
        for namespace in &self.existing {
            let is_later = namespace.flag.intersects(CloneFlags::CLONE_NEWCGROUP | CloneFlags::CLONE_NEWUSER);
            if !is_later && namespace.join().is_err() {
                denied.push(namespace);
            }
        }
        self.joined(CloneFlags::CLONE_NEWUSER).chain(denied).try_for_each(Existing::join)?;

        // Joining a user namespace can reset the flag.
        set_dumpable(false)
    }

    /// Enters the cgroup namespace. A new one is rooted at the process's current cgroup.
    pub fn enter_cgroup_namespace(&self) -> Result<()> {
        if self.creates(CloneFlags::CLONE_NEWCGROUP) {
            unshare(CloneFlags::CLONE_NEWCGROUP).map_err(Error::system("create a cgroup namespace"))?;
        }
        self.joined(CloneFlags::CLONE_NEWCGROUP).try_for_each(Existing::join)
    }

    /// Runs `work`, during which an unprivileged caller can write the ID maps and time offsets of this process.
    ///
    /// Those files belong to root unless the process is dumpable. No container is in its new user namespace yet.
    pub fn with_own_proc_files(&self, work: impl FnOnce() -> Result<()>) -> Result<()> {
        let is_denied = || rustix::fs::access("/proc/self/uid_map", rustix::fs::Access::WRITE_OK).is_err();
        if !(self.creates_user() && is_denied()) {
            return work();
        }

        set_dumpable(true)?;
        work()?;
        set_dumpable(false)
    }

    /// Creates and enters a new time namespace. Its offsets can be set only while it is empty (time_namespaces(7)).
    pub fn create_time(&self, linux: &Linux) -> Result<()> {
        if !self.creates(CLONE_NEWTIME) {
            return Ok(());
        }
        unshare(CLONE_NEWTIME).map_err(Error::system("create a time namespace"))?;

        for (clock, offset) in linux.time_offsets().iter().flatten() {
            let line = format!("{clock} {} {}", offset.secs().unwrap_or(0), offset.nanosecs().unwrap_or(0));
            fs::write("/proc/self/timens_offsets", line).map_err(Error::io("set the offset of clock", clock))?;
        }

        // On Linux 5.10, execve(2) does not move the process into the namespace.
        let namespace =
            File::open("/proc/self/ns/time_for_children").map_err(Error::system("open the time namespace"))?;
        setns(namespace, CLONE_NEWTIME).map_err(Error::system("enter the time namespace"))
    }

    /// Brings up the loopback interface of a new network namespace (netdevice(7)).
    pub fn start_loopback(&self) -> Result<()> {
        if !self.creates(CloneFlags::CLONE_NEWNET) {
            return Ok(());
        }
        let socket = UnixDatagram::unbound().map_err(Error::system("create a socket"))?;

        // SAFETY: an all-zero `ifreq` is valid.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        request.ifr_name[..2].copy_from_slice(&b"lo".map(|byte| libc::c_char::from_ne_bytes([byte])));
        request.ifr_ifru.ifru_flags = libc::IFF_UP as libc::c_short;

        // SAFETY: this request takes a pointer to an `ifreq`.
        let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::SIOCSIFFLAGS, &raw mut request) };
        Errno::result(result).map(drop).map_err(Error::system("bring up the loopback interface"))
    }
}

/// Sets the host name and the domain name of the UTS namespace.
pub fn set_host_names(spec: &Spec) -> Result<()> {
    if let Some(name) = spec.hostname().as_ref().filter(|name| !name.is_empty()) {
        rustix::system::sethostname(name.as_bytes()).map_err(Error::io("set hostname", name))?;
    }
    if let Some(name) = spec.domainname().as_ref().filter(|name| !name.is_empty()) {
        rustix::system::setdomainname(name.as_bytes()).map_err(Error::io("set domain name", name))?;
    }
    Ok(())
}

/// Sets whether processes that share its namespaces can trace this one and open its descriptors (CVE-2016-9962).
pub fn set_dumpable(is_dumpable: bool) -> Result<()> {
    nix::sys::prctl::set_dumpable(is_dumpable).map_err(Error::system("set the dumpable flag"))
}

fn flag(kind: Kind) -> CloneFlags {
    // The discriminants are the flags of clone(2).
    CloneFlags::from_bits_retain(kind as i32)
}

fn own_path(kind: Kind) -> String {
    format!("/proc/self/ns/{kind}")
}

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: [Kind; 8] =
        [Kind::User, Kind::Pid, Kind::Network, Kind::Ipc, Kind::Uts, Kind::Time, Kind::Cgroup, Kind::Mount];

    #[test]
    fn kinds_have_the_names_and_flags_of_the_kernel() {
        assert_eq!(KINDS.map(|kind| kind.to_string()), ["user", "pid", "net", "ipc", "uts", "time", "cgroup", "mnt"]);
        assert_eq!(flag(Kind::Mount), CloneFlags::CLONE_NEWNS);
        assert_eq!(flag(Kind::Time), CLONE_NEWTIME);
    }
}
