//! `orca daemon install`: installs the daemon as a systemd service.

use std::path::Path;
use std::process::Command;

use clap::Args;
use model::{LogConfig, LogDriver};

use crate::error::{Error, Result};

/// Arguments of `orca daemon install`.
#[derive(Debug, Args)]
pub struct InstallArgs {
    /// Print the systemd unit instead of installing it
    #[arg(long)]
    print: bool,
}

const UNIT: &str = "/etc/systemd/system/orca.service";

/// Links Docker's socket path to `$0` unless Docker is installed. Runs at every start, because `/run` is a tmpfs.
const LINK_SOCKET: &str =
    r#"command -v dockerd >/dev/null || test -e /run/docker.sock || ln -sf "$0" /run/docker.sock"#;

/// Renders the systemd unit.
///
/// Shims, netd and the proxy must outlive the daemon, so `KillMode=process` leaves them running when it stops.
/// `Delegate=yes` lets Orca manage the cgroups below the service's cgroup. See systemd.resource-control(5).
fn unit(program: &Path, data_dir: &Path, run_dir: &Path, log: &LogConfig, flags: &[String]) -> String {
    format!(
        "[Unit]\n\
         Description=Orca container orchestrator\n\
         After=network-online.target\n\
         Wants=network-online.target\n\
         \n\
         [Service]\n\
         Type=notify\n\
         ExecStartPre=-/bin/sh -c \"{}\" \"{}/orca.sock\"\n\
         ExecStart=\"{}\" daemon \"--data-dir={}\" \"--run-dir={}\"{}{}\n\
         KillMode=process\n\
         Delegate=yes\n\
         Restart=always\n\
         RestartSec=1\n\
         OOMScoreAdjust=-500\n\
         LimitNOFILE=1048576\n\
         TasksMax=infinity\n\
         \n\
         [Install]\n\
         WantedBy=multi-user.target\n",
        escape(LINK_SOCKET),
        escape(&super::absolute(run_dir)),
        escape(&program.display().to_string()),
        escape(&super::absolute(data_dir)),
        escape(&super::absolute(run_dir)),
        log_flags(log),
        flags.iter().map(|flag| format!(" \"{}\"", escape(flag))).collect::<String>()
    )
}

/// Escapes text for use inside double quotes in a systemd command line (systemd.service(5)).
fn escape(text: &str) -> String {
    text.replace('\\', "\\\\").replace('"', "\\\"").replace('%', "%%").replace('$', "$$")
}

/// Returns the `--log-driver` and `--log-opt` arguments for non-default settings.
fn log_flags(log: &LogConfig) -> String {
    let driver = (log.driver != LogDriver::Default).then(|| format!(" --log-driver {}", log.driver.name()));
    let options = log.options.iter().map(|(key, value)| format!(" --log-opt \"{}={}\"", escape(key), escape(value)));
    driver.into_iter().chain(options).collect()
}

/// Writes the unit, then enables and starts it.
pub fn install(data_dir: &Path, run_dir: &Path, log: &LogConfig, flags: &[String], args: InstallArgs) -> Result<()> {
    let program =
        std::env::current_exe().map_err(|error| Error::Start { action: "be installed", reason: error.to_string() })?;
    let unit = unit(&program, data_dir, run_dir, log, flags);
    if args.print {
        return crate::output::format::write(&unit);
    }

    if !Path::new("/run/systemd/system").is_dir() {
        return Err(Error::Start {
            action: "be installed",
            reason: "this machine was not booted with systemd (sd_booted(3)); see --print for the unit, or run \
                     `orca daemon` from your own init"
                .into(),
        });
    }

    std::fs::write(UNIT, unit).map_err(|source| Error::File { action: "write", path: UNIT.into(), source })?;
    super::host_setup::prepare(&program);
    for arguments in [&["daemon-reload"][..], &["enable", "--now", "orca.service"]] {
        let status = Command::new("systemctl").args(arguments).status();
        let status = status.map_err(|source| Error::File { action: "run", path: "systemctl".into(), source })?;
        if !status.success() {
            let reason = format!("`systemctl {}` failed with {status}; see `journalctl -u orca`", arguments.join(" "));
            return Err(Error::Start { action: "be installed", reason });
        }
    }

    eprintln!("orca.service is installed and running");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_keeps_containers_running_and_escapes_flags() {
        let unit = |log| unit(Path::new("/usr/bin/orca"), Path::new("/var/lib/orca"), Path::new("/run/orca"), log, &[]);
        let options = [("tag".to_owned(), "a %\"b\"".to_owned())].into();
        let log = LogConfig { driver: LogDriver::Local, options };
        let logged = unit(&log);
        assert!(logged.contains("/run/orca\" --log-driver local --log-opt \"tag=a %%\\\"b\\\"\"\n"), "{logged}");

        let log = LogConfig::default();
        let unit = unit(&log);
        assert!(unit.contains("\nKillMode=process\n"));
        assert!(unit.contains("\nDelegate=yes\n"));
        assert!(
            unit.contains(
                "\nExecStart=\"/usr/bin/orca\" daemon \"--data-dir=/var/lib/orca\" \"--run-dir=/run/orca\"\n"
            )
        );
    }
}
