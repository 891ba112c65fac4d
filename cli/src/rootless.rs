//! The daemon of an ordinary user: where its files are, and when commands use it instead of the system's.

use std::io::IsTerminal;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, Once};

use model::Rootless;
use model::api_socket::{GROUP, ORCA_SOCKET};
use model::user::UserDatabase;
use rustix::fs::{Access, access};
use rustix::process::{geteuid, getgroups};

use crate::error::{Error, Result};

/// The default places of a user's daemon.
#[derive(Debug)]
pub struct UserDaemon {
    pub ids: Rootless,
    /// `$XDG_DATA_HOME`, or its default.
    pub data_home: PathBuf,
    /// `$XDG_CONFIG_HOME`, or its default.
    pub config_home: PathBuf,
}

impl UserDaemon {
    /// Returns the daemon of this process's user, which need not exist. Returns `None` for root.
    pub fn current() -> Option<&'static Self> {
        static CURRENT: LazyLock<Option<UserDaemon>> = LazyLock::new(|| daemon::rootless::user().map(UserDaemon::new));
        CURRENT.as_ref()
    }

    /// Returns the user's daemon if it has this address.
    pub fn at(address: &str) -> Option<&'static Self> {
        Self::current().filter(|own| own.address() == address)
    }

    fn new(ids: Rootless) -> Self {
        let variable = |name: &str| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
        // `su` and `setpriv` may leave the variable of another user.
        let home = variable("HOME").filter(|path| path.metadata().is_ok_and(|dir| dir.uid() == geteuid().as_raw()));
        let home = home.unwrap_or_else(|| host_users().home(ids.uid).into());

        Self {
            ids,
            data_home: variable("XDG_DATA_HOME").unwrap_or_else(|| home.join(".local/share")),
            config_home: variable("XDG_CONFIG_HOME").unwrap_or_else(|| home.join(".config")),
        }
    }

    /// Returns the directory that contains all of the daemon's data.
    pub fn dir(&self) -> PathBuf {
        self.data_home.join("orca")
    }

    /// Creates the private directory that contains the data directory, the run directory and the log.
    pub fn create_dir(&self) -> Result<()> {
        let path = self.dir();
        image::permissions::ensure_dir(&path, 0o700).map_err(|source| Error::File { action: "create", path, source })
    }

    pub fn data_dir(&self) -> PathBuf {
        self.dir().join("data")
    }

    /// Returns the run directory. `$XDG_RUNTIME_DIR` would be unset under cron and `su`, and deleted at logout.
    pub fn run_dir(&self) -> PathBuf {
        self.dir().join("run")
    }

    pub fn log(&self) -> PathBuf {
        self.dir().join("daemon.log")
    }

    pub fn config_file(&self) -> PathBuf {
        self.config_home.join("orca/daemon.json")
    }

    pub fn unit_file(&self) -> PathBuf {
        self.config_home.join("systemd/user/orca.service")
    }

    fn socket(&self) -> PathBuf {
        self.run_dir().join("orca.sock")
    }

    pub fn address(&self) -> String {
        format!("unix://{}", self.socket().display())
    }

    /// Returns whether the daemon has ever run. Only `system reset` removes its socket.
    pub fn exists(&self) -> bool {
        self.socket().exists()
    }

    /// Returns whether commands use this daemon unless they select another. On a host with a system daemon, a user has
    /// to ask for a daemon of their own.
    pub fn is_default(&self) -> bool {
        self.exists() || !has_system_daemon()
    }

    /// Fails if the user may not use the system's daemon.
    pub fn require_system_access(&self) -> Result<()> {
        if self.has_system_access() {
            return Ok(());
        }
        Err(Error::Precondition(format!(
            "permission denied for this host's daemon at {ORCA_SOCKET}. Use sudo, or join the group {GROUP} with \
             `sudo usermod -aG {GROUP} $USER` and log in again. For a separate, rootless daemon of your own, run \
             `orca daemon install --user`, or set ORCA_HOST={}",
            self.address()
        )))
    }

    /// Returns whether the user may use the system's daemon, whether or not that is running.
    pub fn has_system_access(&self) -> bool {
        if access(ORCA_SOCKET, Access::WRITE_OK).is_ok() {
            return true;
        }

        let users = host_users();
        let Ok(group) = users.resolve_group(GROUP) else { return false };
        // A new member gets the group only at the next login, and one from LDAP is not in the files.
        let is_listed = users.resolve(&self.ids.uid.to_string()).is_ok_and(|it| it.additional_gids.contains(&group));
        is_listed || getgroups().is_ok_and(|groups| groups.iter().any(|gid| gid.as_raw() == group))
    }

    /// Returns the notice for the daemon's first start.
    pub fn introduction(&self) -> String {
        let mut text = format!(
            "orca: running rootless, with a daemon of your own and its data in {}\n  \
             For Docker's tools:         export DOCKER_HOST={}\n  \
             To run without a login:     orca daemon install --user",
            self.dir().display(),
            self.address()
        );
        if Path::new(ORCA_SOCKET).exists() {
            text.push_str("\n  For the system's daemon:    sudo orca ...");
        }
        text
    }

    /// Prints on a terminal which daemon the command uses, if the user could mean either.
    pub fn note_if_ambiguous(&self) {
        static NOTED: Once = Once::new();
        NOTED.call_once(|| {
            if std::io::stderr().is_terminal() && self.has_system_access() {
                eprintln!(
                    "orca: using your rootless daemon. To choose, set ORCA_HOST to {} or unix://{ORCA_SOCKET}",
                    self.address()
                );
            }
        });
    }
}

/// Returns whether the host has a system daemon, running or not. Installing one creates the group.
fn has_system_daemon() -> bool {
    // A directory that the user cannot search may contain the socket.
    Path::new(ORCA_SOCKET).try_exists().unwrap_or(true) || host_users().resolve_group(GROUP).is_ok()
}

fn host_users() -> UserDatabase {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    UserDatabase { passwd: read("/etc/passwd"), group: read("/etc/group") }
}

/// Returns a `systemctl` command for the service manager of `user`, or for the system's.
pub fn systemctl(user: Option<&UserDaemon>) -> Command {
    let mut command = Command::new("systemctl");
    if let Some(user) = user {
        // After `su`, these variables are missing or belong to another user.
        command.env("XDG_RUNTIME_DIR", format!("/run/user/{}", user.ids.uid)).env_remove("DBUS_SESSION_BUS_ADDRESS");
        command.arg("--user");
    }
    command
}
