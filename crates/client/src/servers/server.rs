//! The steps that concern one server.

use std::fmt;
use std::io;
use std::net::IpAddr;

use api::client::Connection;
use api::control::ListServicesRequest;
use api::swarm::GetSwarmRequest;
use model::api_socket::GROUP;
use model::shell::quote;
use serde::Deserialize;
use tonic::Status;

use super::plan::{Daemon, Facts, Membership};
use super::ssh::{Script, Ssh};
use super::{Failure, Frontend};

const PROGRAM: &str = "/usr/local/bin/orca";

/// The service has no start timeout.
const INSTALL_TIMEOUT_SECONDS: u32 = 300;

/// A server on which scripts run as root.
pub struct Server {
    pub ssh: Ssh,
    pub facts: Facts,
    /// The server's own end of the SSH connection.
    pub ssh_address: Option<IpAddr>,
    /// The path of the installed or the uploaded binary.
    pub program: String,
    /// The SSH user, if that user may not open the daemon's socket yet.
    user_without_access: Option<String>,
    daemon: Option<Connection>,
    /// The script that deletes the uploaded binary unless it was installed.
    upload: Option<Script>,
}

/// A line of `orca system check --format json`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Finding {
    state: String,
    hop: String,
    of: String,
    #[serde(rename = "Finding")]
    message: String,
    advice: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let topic = format!("{} {}", self.hop, self.of);
        write!(f, "{}: {}; {}", topic.trim_end(), self.message, self.advice)
    }
}

fn fail_with_errors(findings: impl IntoIterator<Item = Finding>) -> io::Result<()> {
    let errors: Vec<String> = findings.into_iter().filter(|it| it.state == "ERROR").map(|it| it.to_string()).collect();
    if errors.is_empty() { Ok(()) } else { Err(io::Error::other(errors.join(". "))) }
}

impl Server {
    /// Logs in and becomes root. Both may prompt.
    pub async fn connect(name: &str, frontend: &impl Frontend) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::new(name, "connection", error);
        let mut ssh = Ssh::connect(name).await.map_err(failed)?;
        let login =
            r#"echo "uid=$(id -u)"; echo "user=$(id -un)"; echo "groups=$(id -Gn)"; echo "ssh=$SSH_CONNECTION""#;
        let login = ssh.run(login).await.map_err(failed)?;

        let is_root = value(&login, "uid") == "0";
        if !is_root {
            let sudo = ssh.use_sudo(|| frontend.sudo_password(name), || frontend.wrong_password(name));
            sudo.await.map_err(|error| Failure::new(name, "sudo", error))?;
        }

        let has_access = is_root || value(&login, "groups").split(' ').any(|group| group == GROUP);
        Ok(Self {
            ssh,
            facts: Facts { name: name.to_owned(), ..Facts::default() },
            ssh_address: value(&login, "ssh").split(' ').nth(2).and_then(|text| text.parse().ok()),
            program: String::new(),
            user_without_access: (!has_access).then(|| value(&login, "user").to_owned()),
            daemon: None,
            upload: None,
        })
    }

    /// Returns the SSH target.
    pub fn name(&self) -> &str {
        &self.facts.name
    }

    /// Returns whether the server has yet to join.
    pub fn is_new(&self) -> bool {
        self.facts.membership().is_none()
    }

    /// Collects the server's facts.
    pub async fn observe(&mut self) -> io::Result<()> {
        let found = self.ssh.run(include_str!("facts.sh")).await?;
        let now = crate::clock::now().0 / 1_000_000_000;
        let service = value(&found, "service");
        self.program = value(&found, "program").to_owned();

        self.facts = Facts {
            name: self.name().to_owned(),
            machine: value(&found, "machine").to_owned(),
            hostname: value(&found, "hostname").to_owned(),
            architecture: value(&found, "architecture").to_owned(),
            is_linux_with_systemd: value(&found, "system") == "Linux" && !service.is_empty(),
            clock_offset_seconds: now.abs_diff(value(&found, "time").parse().unwrap_or(0)),
            is_service_active: matches!(service, "active" | "activating" | "reloading"),
            has_joined: value(&found, "joined") == "yes",
            has_data: value(&found, "data") == "yes",
            daemon: self.daemon_state().await,
        };
        Ok(())
    }

    async fn daemon_state(&mut self) -> Daemon {
        if self.program.is_empty() {
            return Daemon::Missing;
        }
        let Ok(mut daemon) = self.daemon().await else { return Daemon::Stopped };
        let Ok(swarm) = daemon.swarm.get_swarm(GetSwarmRequest {}).await else { return Daemon::Stopped };
        self.daemon = Some(daemon);

        let swarm = swarm.into_inner();
        if swarm.cluster.is_empty() {
            return Daemon::Standalone;
        }
        Daemon::Member(Membership { role: swarm.role().into(), cluster: swarm.cluster, node: swarm.node })
    }

    /// Returns a connection to the server's daemon.
    pub async fn daemon(&self) -> io::Result<Connection> {
        match &self.daemon {
            Some(daemon) => Ok(daemon.clone()),
            None => self.ssh.daemon(&self.program).await,
        }
    }

    /// Returns the connection to a daemon that was running when the server was observed.
    pub fn running_daemon(&self) -> Option<Connection> {
        self.daemon.clone()
    }

    /// Fails if the daemon has stacks or services, with which it would refuse to join.
    pub async fn check_own_services(&self) -> io::Result<()> {
        let Some(mut daemon) = self.daemon.clone() else { return Ok(()) };
        let services = daemon.control.services(ListServicesRequest::default()).await.map_err(rejected)?;
        let own = services.iter().filter(|service| !service.removing && !service.spec.belongs_to_node());
        let names: Vec<&str> = own.map(|service| service.spec.name.as_str()).collect();
        if names.is_empty() {
            return Ok(());
        }

        Err(io::Error::other(format!(
            "it has its own stacks or services ({}); remove them there, or list it first in a new cluster to keep them",
            names.join(", ")
        )))
    }

    /// Uploads a gzipped binary to a temporary file.
    pub async fn upload(&mut self, compressed: &[u8], frontend: &impl Frontend) -> io::Result<()> {
        frontend.step(self.name(), "Uploading");
        let mut script = self.ssh.start(&format!("size={}\n{}", compressed.len(), include_str!("upload.sh"))).await?;
        for (percent, chunk) in compressed.chunks(compressed.len() / 100 + 1).enumerate() {
            frontend.detail(self.name(), &format!("Uploading {percent}%"));
            script.write(chunk).await?;
        }

        self.program = script.line().await?;
        self.upload = Some(script);
        Ok(())
    }

    /// Runs `orca system check`, reports its warnings, and fails with its errors.
    pub async fn check(&self, frontend: &impl Frontend) -> io::Result<()> {
        frontend.step(self.name(), "Checking the host");
        let findings = self.findings().await?;
        for warning in findings.iter().filter(|finding| finding.state == "WARNING") {
            frontend.warn(&format!("{}: {warning}", self.name()));
        }
        fail_with_errors(findings)
    }

    /// Fails if the server's firewall cuts off its containers. The check needs a daemon that has run.
    pub async fn check_firewall(&self) -> io::Result<()> {
        fail_with_errors(self.findings().await?.into_iter().filter(|finding| finding.hop == "firewall"))
    }

    async fn findings(&self) -> io::Result<Vec<Finding>> {
        // The command also fails if it has findings to show.
        let command = format!("{} system check --format json", quote(&self.program));
        let output = self.ssh.run(&format!(r#"found=$({command}) || [ -n "$found" ]; printf %s "$found""#)).await?;
        Ok(output.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)
    }

    /// Installs what is missing of the binary, the service and the SSH user's access.
    pub async fn install(&mut self, frontend: &impl Frontend) -> io::Result<()> {
        if self.daemon.is_none() {
            frontend.step(self.name(), "Installing");
            if self.upload.is_some() {
                let file = quote(&self.program);
                self.ssh.run(&format!("sync {file}; mv {file} {PROGRAM}; sync /usr/local/bin")).await?;
                self.program = PROGRAM.to_owned();
                self.delete_upload().await;
            }

            let install = format!("timeout {INSTALL_TIMEOUT_SECONDS} {} daemon install", quote(&self.program));
            self.ssh.run(&format!("{install} || {{ journalctl -qu orca -n 3 -o cat >&2; exit 1; }}")).await?;
        }

        if let Some(user) = &self.user_without_access {
            frontend.step(self.name(), &format!("Adding {user} to the group {GROUP}"));
            // Unlike usermod, this accepts users from LDAP.
            self.ssh.run(&format!("gpasswd -a {} {GROUP}", quote(user))).await?;
            self.ssh.stop_sharing_old_login().await;
        }
        Ok(())
    }

    /// Waits until the temporary binary is gone. If the connection is lost, the server deletes it without being asked.
    pub async fn delete_upload(&mut self) {
        if let Some(mut script) = self.upload.take() {
            let _ = script.finish().await;
        }
    }
}

/// Returns the value of a `KEY=VALUE` line, or an empty string.
fn value<'a>(lines: &'a str, key: &str) -> &'a str {
    lines.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or_default()
}

/// Converts a failed request to the reason why a step failed.
pub fn rejected(status: Status) -> io::Error {
    io::Error::other(api::client::status_message(&status))
}
