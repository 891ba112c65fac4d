//! `orca daemon install --user` and `uninstall --user`: a rootless daemon as a service of the user's systemd.

use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Signal, kill_process, test_kill_process};

use super::install::{InstallArgs, RELOAD, STOP_AT_SHUTDOWN, config_flag, escape, run_systemctl, save_settings, write};
use super::{DaemonArgs, absolute, config};
use crate::error::{Error, Result};
use crate::rootless::{UserDaemon, systemctl};

/// How long the user's systemd may take to start, and a background daemon to exit.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Arguments of `orca daemon uninstall`.
#[derive(Debug, clap::Args)]
pub struct UninstallArgs {
    /// Remove the service of your user
    #[arg(long)]
    user: bool,
}

/// Renders the unit, which follows the system's. A user's units cannot depend on the network or raise limits.
fn unit(user: &UserDaemon, program: &Path, run_dir: &Path, config_file: Option<&Path>) -> String {
    // The service does not get the variables of the user's shell. `Environment=` does not expand `$`.
    let value = |path: &Path| escape(&absolute(path)).replace("$$", "$");
    format!(
        "[Unit]\n\
         Description=Orca container orchestrator (rootless)\n\
         Documentation=man:orca-daemon(1)\n\
         StartLimitIntervalSec=0\n\
         \n\
         [Service]\n\
         Type=notify\n\
         Environment=\"XDG_DATA_HOME={data_home}\" \"XDG_CONFIG_HOME={config_home}\"\n\
         ExecStart=\"{program}\" daemon{flag}\n\
         ExecStop=/bin/sh -c \"{stop}\" \"{socket}\"\n\
         ExecReload=/bin/sh -c \"{reload}\"\n\
         TimeoutStartSec=0\n\
         KillMode=process\n\
         Delegate=yes\n\
         Restart=always\n\
         RestartSec=1\n\
         SuccessExitStatus=100\n\
         RestartPreventExitStatus=100\n\
         TasksMax=infinity\n\
         \n\
         [Install]\n\
         WantedBy=default.target\n",
        data_home = value(&user.data_home),
        config_home = value(&user.config_home),
        program = escape(&absolute(program)),
        flag = config_flag(config_file),
        stop = escape(&STOP_AT_SHUTDOWN.replace("systemctl", "systemctl --user")),
        socket = escape(&absolute(&run_dir.join("orca.sock"))),
        reload = escape(RELOAD),
    )
}

fn ordinary_user(daemon: &DaemonArgs) -> Result<&'static UserDaemon> {
    daemon.user.ok_or_else(|| Error::Usage("--user is for an ordinary user: run the command without sudo".into()))
}

fn program() -> Result<PathBuf> {
    std::env::current_exe().map_err(|source| Error::File { action: "resolve", path: "/proc/self/exe".into(), source })
}

/// Installs and starts the service, which takes over the containers of a daemon in the background.
pub fn install(daemon: &DaemonArgs, args: &InstallArgs) -> Result<()> {
    let user = ordinary_user(daemon)?;
    let config = if args.print { config::load(daemon)?.config } else { save_settings(daemon)? };
    let unit = unit(user, &program()?, &config.run_dir, daemon.config_file.as_deref());
    if args.print {
        return crate::output::format::write(&unit);
    }

    enable_linger(user);
    // Without a service manager, a unit would only keep commands from starting a daemon.
    run_systemctl(Some(user), &["daemon-reload"])?;
    write(&user.unit_file(), &unit)?;
    // The path also works if the service manager has another XDG_CONFIG_HOME.
    run_systemctl(Some(user), &["enable", &absolute(&user.unit_file())])?;

    let socket = config.run_dir.join("orca.sock");
    if !succeeds(systemctl(Some(user)).args(["is-active", "orca.service"])) {
        stop_background_daemon(&socket);
    }
    run_systemctl(Some(user), &["start", "orca.service"])?;

    eprintln!("orca.service is installed and running rootless");
    eprintln!("For Docker's tools: export DOCKER_HOST=unix://{}", absolute(&socket));
    Ok(())
}

/// Makes the user's systemd run from boot to shutdown.
fn enable_linger(user: &UserDaemon) {
    let uid = user.ids.uid.to_string();
    let shown = Command::new("loginctl").args(["show-user", "--property=Linger", &uid]).output();
    let is_enabled = shown.is_ok_and(|output| output.stdout == b"Linger=yes\n");

    if is_enabled || succeeds(Command::new("loginctl").args(["--no-ask-password", "enable-linger", &uid])) {
        wait_until(|| succeeds(systemctl(Some(user)).arg("show-environment")));
    } else {
        eprintln!(
            "WARNING: containers run only while you are logged in, until you run `sudo loginctl enable-linger {uid}`"
        );
    }
}

/// Ends the daemon that listens on `socket`. If that fails, the service reports that its directory is in use.
fn stop_background_daemon(socket: &Path) {
    let peer = UnixStream::connect(socket).ok().and_then(|stream| rustix::net::sockopt::socket_peercred(stream).ok());
    if let Some(peer) = peer
        && kill_process(peer.pid, Signal::TERM).is_ok()
    {
        wait_until(|| test_kill_process(peer.pid).is_err());
    }
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

fn wait_until(is_done: impl Fn() -> bool) {
    let began = Instant::now();
    while !is_done() && began.elapsed() < TIMEOUT {
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// Stops the node and removes the service. Lingering stays enabled, because other services may need it.
pub fn uninstall(daemon: &DaemonArgs, args: &UninstallArgs) -> Result<()> {
    if !args.user {
        let instead = "add --user for a rootless daemon, or follow docs/guides/install.md#uninstall".into();
        return Err(Error::Unsupported { what: "removing the system's service".into(), instead });
    }

    let user = ordinary_user(daemon)?;
    let path = user.unit_file();
    if !path.exists() {
        eprintln!("orca.service is not installed for this user");
        return Ok(());
    }

    let run_dir = config::load(daemon).map_or_else(|_| user.run_dir(), |loaded| loaded.config.run_dir);
    let address = format!("unix://{}", absolute(&run_dir.join("orca.sock")));
    if !succeeds(Command::new(program()?).args(["-H", &address, "system", "stop"])) {
        eprintln!("WARNING: the daemon was not running or did not stop cleanly, so containers may still be running");
    }

    run_systemctl(Some(user), &["disable", "--now", "orca.service"])?;
    sys::fs::remove_synced(&path).map_err(|source| Error::File { action: "remove", path, source })?;
    run_systemctl(Some(user), &["daemon-reload"])?;

    eprintln!("orca.service is removed. Your images, containers and volumes are kept.");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_has_the_directories_of_the_shell_and_asks_the_users_manager() {
        let ids = model::Rootless { uid: 1000, gid: 1000 };
        let user = UserDaemon { ids, data_home: "/a$%".into(), config_home: "/b".into() };
        let unit = unit(&user, Path::new("/orca"), &user.run_dir(), None);

        assert!(unit.contains("\nEnvironment=\"XDG_DATA_HOME=/a$%%\" \"XDG_CONFIG_HOME=/b\"\n"));
        assert!(unit.contains("systemctl --user is-system-running"));
        assert!(unit.contains(" \"/a$$%%/orca/run/orca.sock\"\n"));
    }
}
