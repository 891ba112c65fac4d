//! The systemd scopes of the processes that outlive the daemon (systemd.scope(5)).
//!
//! `systemd-run` creates a delegated scope around a placeholder process. The real process is then moved into the scope,
//! and the placeholder is ended.
//!
//! Without root, the scopes belong to the user's systemd manager.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::FileExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::LazyLock;
use std::time::Duration;

use model::shim::ContainerScope;

use crate::access::{self, Access};
use crate::error::{Error, Result};
use crate::{Cgroup, slice, unified_path};

const SYSTEMD_RUN: &str = "/usr/bin/systemd-run";
/// The units that stop only after every scope has stopped.
const NEEDED_UNITS: &str =
    "local-fs.target remote-fs.target network.target network-online.target nss-lookup.target systemd-resolved.service";
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// The pauses between attempts to start a scope. An attempt fails while systemd re-executes itself.
const RETRY_DELAYS_MS: [u64; 5] = [50, 200, 750, 1500, 2500];
/// How long a shim has, after the grace period, to flush the log and record the exit.
const SHIM_EXIT_SECS: u64 = 30;

/// Returns the system service or user unit in which this process runs, or `None` if it must not use scopes.
pub fn daemon_unit() -> Option<&'static str> {
    static UNIT: LazyLock<Option<String>> = LazyLock::new(|| {
        let own = fs::read_to_string("/proc/self/cgroup").ok()?;
        if *access::current() != Access::All {
            let uid = access::current().user_manager().filter(|uid| has_user_manager(*uid))?;
            return user_unit(&own, uid).map(str::to_owned);
        }

        // A daemon in its own namespaces is a separate host, even if it can reach the machine's systemd.
        let namespaces = |pid: &str| ["pid", "net"].map(|kind| fs::read_link(format!("/proc/{pid}/ns/{kind}")).ok());
        let has_systemd = Path::new("/run/systemd/system").is_dir() && Path::new(SYSTEMD_RUN).exists();
        if !has_systemd || namespaces("1") != namespaces("self") {
            return None;
        }

        let init = fs::read_to_string("/proc/1/cgroup").ok()?;
        system_service(&init, &own).map(str::to_owned)
    });
    UNIT.as_deref()
}

/// Finds the service in the `/proc/PID/cgroup` text `own`, provided that `init` manages the whole cgroup tree.
fn system_service<'a>(init: &str, own: &'a str) -> Option<&'a str> {
    let unit = tracked_path(own)?.split('/').skip(1).find(|name| !slice::is_slice(name))?;
    let is_system_service = unit.ends_with(".service") && !unit.starts_with("user@");
    (is_system_service && tracked_path(init)? == "/init.scope").then_some(unit)
}

/// Finds the unit of user `uid`'s manager in the `/proc/PID/cgroup` text `own`.
fn user_unit(own: &str, uid: u32) -> Option<&str> {
    let (_, below) = unified_path(own)?.to_str()?.split_once(&format!("/user@{uid}.service/"))?;
    below.split('/').find(|name| !slice::is_slice(name)).filter(|it| it.ends_with(".service") || it.ends_with(".scope"))
}

fn runtime_dir(uid: u32) -> PathBuf {
    format!("/run/user/{uid}").into()
}

fn has_user_manager(uid: u32) -> bool {
    runtime_dir(uid).join("systemd/private").exists() && Path::new(SYSTEMD_RUN).exists()
}

/// Returns the command that starts a scope in the manager of `user`, or else in the system's. It uses the manager's
/// private socket, which needs no session bus and also works from a user namespace.
fn systemd_run(user: Option<u32>) -> Command {
    let mut command = Command::new(SYSTEMD_RUN);
    command.env_clear().args(["--scope", "--quiet", "--collect", "--no-ask-password"]);
    if let Some(uid) = user {
        command.arg("--user").env("XDG_RUNTIME_DIR", runtime_dir(uid));
    }
    command
}

/// Moves a rootless daemon into the cgroups of the user's systemd manager, unless it is already there or the host has
/// none. Call it before entering the user namespace, taking locks or starting threads.
///
/// Only systemd can move a process out of a login session, so this executes the program again through `systemd-run`,
/// with the same PID, arguments and environment.
///
/// # Errors
/// Fails if the manager cannot start a scope. The daemon can continue, and its containers then have no cgroups.
pub fn enter_user_manager() -> Result<()> {
    let Some(uid) = manager_to_enter() else { return Ok(()) };

    let name = format!("orca-daemon-{}.scope", std::process::id());
    let source = match daemon_command(uid, &name) {
        Ok(mut command) => command.exec(),
        Err(error) => error,
    };
    Err(Error::Scope { name, source })
}

/// Returns the user's ID if their manager has delegated cgroups and this process runs outside them.
pub(crate) fn manager_to_enter() -> Option<u32> {
    let uid = rustix::process::geteuid().as_raw();
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    (uid != 0 && crate::is_unified() && has_user_manager(uid) && user_unit(&own, uid).is_none()).then_some(uid)
}

/// Returns the command that runs this program in the scope `name`. A failure of that command would end the daemon, so
/// its options are first tried on a placeholder.
fn daemon_command(uid: u32, name: &str) -> io::Result<Command> {
    let tried = |options: &[&str]| -> io::Result<Command> {
        let mut trial = systemd_run(Some(uid));
        trial.args(options).arg("/bin/cat");
        let placeholder = Placeholder::start(trial)?;
        let cgroups = fs::read_to_string(format!("/proc/{}/cgroup", placeholder.child.id()))?;
        user_unit(&cgroups, uid).ok_or_else(|| io::Error::other("systemd did not move the process"))?;

        let mut command = systemd_run(Some(uid));
        command.args(options);
        Ok(command)
    };

    // Before version 254, systemd neither has this option nor expands variables in the arguments.
    let mut command = tried(&["--expand-environment=no"]).or_else(|_| tried(&[]))?;
    command.arg(format!("--unit={name}")).args(["--description=Orca daemon", "--property=TasksMax=infinity"]);

    // These variables select the manager, so only the daemon gets the caller's values.
    let selectors = ["XDG_RUNTIME_DIR", "DBUS_SESSION_BUS_ADDRESS"];
    command.args(["/usr/bin/env", "-u", "XDG_RUNTIME_DIR", "-u", "INVOCATION_ID"]);
    for (key, value) in std::env::vars_os() {
        if selectors.iter().any(|selector| key == *selector) {
            command.arg([key, value].join(OsStr::new("=")));
        } else {
            command.env(key, value);
        }
    }

    command.arg(std::env::current_exe()?).args(std::env::args_os().skip(1));
    Ok(command)
}

/// Returns the cgroup by which systemd tracks a process.
fn tracked_path(cgroups: &str) -> Option<&str> {
    let unified = cgroups.lines().find_map(|line| line.strip_prefix("0::")).filter(|path| *path != "/");
    unified.or_else(|| cgroups.lines().find_map(|line| Some(line.split_once(":name=systemd:")?.1)))
}

/// Starts a container's scope and moves the calling shim into its child `shim`. On cgroup v2, the scope itself must
/// have no processes, or the container's cgroup would get no controllers.
///
/// # Errors
/// Fails if systemd does not start the scope after several attempts.
pub fn enter(container: &ContainerScope) -> Result<()> {
    let stop_secs = container.grace.as_secs().min(u64::from(u32::MAX)) + SHIM_EXIT_SECS;
    let scope = Scope {
        name: &container.name,
        slice: &container.slice,
        description: &container.description,
        properties: vec![
            before_daemon(&container.daemon_unit),
            // Whatever the container's slice is, the default one orders it against netd and the proxy.
            format!("Wants={}", slice::DEFAULT),
            format!("After={}", slice::DEFAULT),
            // systemd signals every process of a scope. Only the shim reacts to this signal.
            "KillSignal=SIGURG".to_owned(),
            format!("TimeoutStopSec={stop_secs}"),
        ],
    };

    let _placeholder = scope.start()?;
    scope.attach("shim", std::process::id())
}

/// Returns the property that makes a scope stop after the daemon in `unit`. The order of a running scope cannot change,
/// so it includes the service that may take over from a user's background daemon.
fn before_daemon(unit: &str) -> String {
    let is_for_user = access::current().user_manager().is_some();
    if is_for_user { format!("Before={unit} orca.service") } else { format!("Before={unit}") }
}

/// Removes the directories of a container's scope that systemd would leave behind.
pub fn clean_up(container: &ContainerScope) {
    if let Ok(path) = scope_path(&container.slice, &container.name) {
        slice::remove_unmanaged(&path);
    }
}

fn scope_path(slice: &str, name: &str) -> Result<PathBuf> {
    Ok(access::current().resolve(&slice::path(slice)?.join(name)))
}

/// Returns the slice in which the manager runs its services.
fn service_slice() -> &'static str {
    if access::current().user_manager().is_some() { "app.slice" } else { "system.slice" }
}

/// The scope of a container that another engine starts with `orca runtime --systemd-cgroup`.
///
/// As with crun, the container runs in a child of the scope. systemd does not write there, so a reload keeps the limits
/// and device rules.
#[derive(Debug, Clone)]
pub struct RuntimeScope {
    slice: String,
    name: String,
    path: PathBuf,
}

impl RuntimeScope {
    /// Parses a `linux.cgroupsPath` of the form `SLICE:PREFIX:NAME`. The slice and the prefix may be empty.
    ///
    /// # Errors
    /// Fails if the text has another form, or if this process has no access to cgroups.
    pub fn parse(text: &str) -> Result<Self> {
        let fields: Vec<&str> = text.split(':').collect();
        let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || ":_.-\\".contains(c));
        let (slice, prefix, name) = match fields[..] {
            [slice, prefix, name] if is_plain && !name.is_empty() => (slice, prefix, name),
            _ => return Err(Error::ScopeName(text.to_owned())),
        };
        if *access::current() == Access::None {
            return Err(Error::NoController { action: "start a systemd scope", controller: "delegated".into() });
        }

        let slice = if slice.is_empty() { service_slice() } else { slice };
        let name = if prefix.is_empty() { format!("{name}.scope") } else { format!("{prefix}-{name}.scope") };
        Ok(Self { path: scope_path(slice, &name)?, slice: slice.to_owned(), name })
    }

    /// Returns the path of the container's cgroup.
    pub fn cgroup_path(&self) -> PathBuf {
        self.path.join("container")
    }

    /// Starts the scope. systemd removes it once it is empty, so keep the result until the container has a process.
    ///
    /// # Errors
    /// Fails if systemd does not start the scope after several attempts.
    pub fn start(&self) -> Result<Placeholder> {
        let scope =
            Scope { name: &self.name, slice: &self.slice, description: "OCI container", properties: Vec::new() };
        let placeholder = scope.start()?;
        scope.attach("placeholder", placeholder.child.id())?;
        Ok(placeholder)
    }

    /// Removes the directories that systemd would leave behind. The container's cgroup must have been removed.
    pub fn clean_up(&self) {
        slice::remove_unmanaged(&self.path);
    }
}

/// A running netd, proxy, pasta or keeper.
pub struct Helper {
    role: &'static str,
    pid: u32,
    daemon_unit: &'static str,
    /// `/proc/PID/cgroup`, which becomes unreadable when the process is gone, even if its PID is reused.
    cgroups: File,
}

impl Helper {
    /// Opens process `pid`. Returns `None` if it has exited or the daemon does not use scopes.
    pub fn open(role: &'static str, pid: u32) -> Option<Self> {
        let daemon_unit = daemon_unit()?;
        Some(Self { role, pid, daemon_unit, cgroups: File::open(format!("/proc/{pid}/cgroup")).ok()? })
    }

    /// Moves the process to its own scope, unless it is already there or has exited.
    ///
    /// # Errors
    /// Fails if systemd does not start the scope after several attempts.
    pub fn move_to_scope(&self) -> Result<()> {
        let name = format!("orca-{}-{}.scope", self.role, self.pid);
        if !self.runs_outside(&name) {
            return Ok(());
        }

        let description = format!("Orca {}", self.role);
        let properties = vec![before_daemon(self.daemon_unit), format!("Before={}", slice::DEFAULT)];
        let scope = Scope { name: &name, slice: service_slice(), description: &description, properties };

        let _placeholder = scope.start()?;
        if self.runs_outside(&name) { scope.attach(self.role, self.pid) } else { Ok(()) }
    }

    fn runs_outside(&self, scope: &str) -> bool {
        let mut text = [0; 8192];
        let Ok(length) = self.cgroups.read_at(&mut text, 0) else { return false };
        tracked_path(&String::from_utf8_lossy(&text[..length])).is_some_and(|path| !path.contains(scope))
    }
}

struct Scope<'a> {
    name: &'a str,
    slice: &'a str,
    description: &'a str,
    properties: Vec<String>,
}

impl Scope<'_> {
    fn start(&self) -> Result<Placeholder> {
        let mut delays = RETRY_DELAYS_MS.into_iter().map(Duration::from_millis);
        loop {
            match (Placeholder::start(self.command()), delays.next()) {
                (Ok(placeholder), _) => return Ok(placeholder),
                (Err(error), Some(delay)) if error.kind() != io::ErrorKind::TimedOut => std::thread::sleep(delay),
                (Err(source), _) => return Err(Error::Scope { name: self.name.to_owned(), source }),
            }
        }
    }

    fn command(&self) -> Command {
        // `yes` omits the controllers that only cgroup v1 has. systemd would then try to delete the container's
        // cgroups in their hierarchies.
        let delegated = if crate::is_unified() { "yes".to_owned() } else { slice::MANAGED_CONTROLLERS.join(" ") };

        let mut command = systemd_run(access::current().user_manager());
        command
            .arg(format!("--unit={}", self.name))
            .arg(format!("--slice={}", self.slice))
            .arg(format!("--description={}", self.description))
            .arg(format!("--property=Delegate={delegated}"))
            .arg("--property=TasksMax=infinity")
            .arg(format!("--property=After={NEEDED_UNITS}"))
            .args(self.properties.iter().map(|property| format!("--property={property}")))
            .arg("/bin/cat");
        command
    }

    /// Moves process `pid` to a new child of the scope, in each hierarchy in which systemd has created the scope.
    fn attach(&self, child: &str, pid: u32) -> Result<()> {
        let path = scope_path(self.slice, self.name)?;
        let scope = Cgroup::new(&path);
        let managed = scope.hierarchies.iter().filter(|hierarchy| slice::is_managed(hierarchy));
        let dirs: Vec<PathBuf> = managed.map(|it| scope.directory_in(it)).filter(|dir| dir.exists()).collect();
        if dirs.is_empty() {
            return Err(Error::Io { action: "find cgroup", path, source: io::ErrorKind::NotFound.into() });
        }

        for dir in dirs.iter().map(|dir| dir.join(child)) {
            fs::create_dir_all(&dir).map_err(Error::io("create cgroup", &dir))?;
            fs::write(dir.join("cgroup.procs"), pid.to_string()).map_err(Error::io("enter cgroup", &dir))?;
        }
        Ok(())
    }
}

/// A `cat` process that keeps a new scope alive until it is dropped. It also exits if its parent dies.
pub struct Placeholder {
    child: Child,
    stdio: UnixStream,
}

impl Placeholder {
    /// Runs `command` and waits until it echoes a byte, which shows that `systemd-run` has executed `cat`.
    fn start(mut command: Command) -> io::Result<Self> {
        let (mut stdio, peer) = UnixStream::pair()?;
        stdio.set_read_timeout(Some(START_TIMEOUT))?;
        stdio.write_all(b"\n")?;

        let peer = OwnedFd::from(peer);
        let child = command.stdin(peer.try_clone()?).stdout(peer).stderr(Stdio::piped()).spawn()?;
        // The command's copies of the socket would hide the exit of the child.
        drop(command);

        let mut placeholder = Self { child, stdio };
        match placeholder.stdio.read_exact(&mut [0]) {
            Ok(()) => Ok(placeholder),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(io::ErrorKind::TimedOut.into()),
            Err(_) => {
                let message = placeholder.child.stderr.take().map(io::read_to_string).transpose()?.unwrap_or_default();
                let status = placeholder.child.wait()?;
                Err(io::Error::other(format!("systemd-run failed ({status}): {}", message.trim())))
            }
        }
    }
}

impl Drop for Placeholder {
    fn drop(&mut self) {
        // The process may have exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Cgroup {
    /// Returns the container cgroup called `name` in a scope whose name starts with `prefix`, in this slice or below.
    pub fn find_in_scopes(&self, prefix: &str, name: &str) -> Option<Self> {
        self.child_names().iter().find_map(|unit| {
            if slice::is_slice(unit) {
                return self.child(unit).find_in_scopes(prefix, name);
            }
            if unit.starts_with(prefix) { self.child(unit).find(name) } else { None }
        })
    }
}

#[cfg(test)]
mod tests {
    use model::cgroup::Hierarchy;

    use super::*;

    #[test]
    fn only_a_system_service_uses_scopes() {
        let init = "0::/init.scope\n";
        let service = "0::/system.slice/orca.service\n";
        assert_eq!(system_service(init, service), Some("orca.service"));
        assert_eq!(
            system_service("1:name=systemd:/init.scope\n0::/\n", "1:name=systemd:/a.slice/b.service\n0::/\n"),
            Some("b.service")
        );

        assert_eq!(system_service(service, service), None);
        assert_eq!(system_service(init, "0::/user.slice/user-0.slice/session-1.scope\n"), None);
        assert_eq!(system_service(init, "0::/user.slice/user@0.service/app.slice/terminal.service\n"), None);
    }

    #[test]
    fn user_unit_must_belong_to_the_users_manager() {
        let service = "0::/user.slice/user-7.slice/user@7.service/app.slice/orca.service\n";
        assert_eq!(user_unit(service, 7), Some("orca.service"));
        assert_eq!(user_unit(service, 8), None);
        assert_eq!(user_unit("0::/user.slice/user-7.slice/session-1.scope\n", 7), None);
    }

    #[test]
    fn runtime_scope_needs_three_plain_fields() {
        for bad in ["/docker/1", "a.slice:1", "a.slice:docker:", "a.slice:docker:../1", "a.slice:b:c:d"] {
            assert!(matches!(RuntimeScope::parse(bad), Err(Error::ScopeName(_))), "{bad}");
        }
    }

    #[test]
    fn placeholder_runs_until_it_is_dropped() {
        let mut placeholder = Placeholder::start(Command::new("cat")).unwrap();
        let process = PathBuf::from(format!("/proc/{}", placeholder.child.id()));
        assert!(placeholder.child.try_wait().unwrap().is_none());

        drop(placeholder);
        assert!(!process.exists());
    }

    #[test]
    fn failed_start_reports_the_reason() {
        let mut command = Command::new("sh");
        command.args(["-c", "echo Unit is masked >&2; exit 1"]);

        let Err(error) = Placeholder::start(command) else { panic!("expected an error") };
        assert_eq!(error.to_string(), "systemd-run failed (exit status: 1): Unit is masked");
    }

    #[test]
    fn containers_of_other_daemons_are_not_found() {
        let dir = tempfile::tempdir().unwrap();
        let own = "a.slice/a-b.slice/orca-own-1.scope/one";
        for path in [own, "a.slice/orca-other-1.scope/two"] {
            fs::create_dir_all(dir.path().join(path)).unwrap();
        }
        let hierarchies = vec![Hierarchy { options: Vec::new(), mount_point: dir.path().into() }].leak();
        let root = Cgroup { unified: true, hierarchies, relative_path: PathBuf::new() };

        assert_eq!(root.find_in_scopes("orca-own-", "one").unwrap().relative_path, Path::new(own));
        assert!(root.find_in_scopes("orca-own-", "two").is_none());
    }
}
