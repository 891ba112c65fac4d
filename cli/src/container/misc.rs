//! The `orca pause`, `unpause`, `rename`, `port` and `top` commands.

use api::node::{
    Container, PauseContainerRequest, RenameContainerRequest, TopContainerRequest, UnpauseContainerRequest,
};
use clap::Args;
use docker_api::convert::summary;

use super::flags;
use super::lifecycle::{ContainerNames, MAX_CONCURRENT, for_each_container, inspect};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::locate;
use crate::output::{format, human, table};

/// Arguments of `orca rename`.
#[derive(Debug, Args)]
pub struct RenameArgs {
    /// Container name or ID
    container: String,
    /// New name for the container
    name: String,
}

/// Arguments of `orca port`.
#[derive(Debug, Args)]
pub struct PortArgs {
    /// Container name or ID
    container: String,
    /// Container port to look up: PORT[/PROTOCOL]
    #[arg(value_name = "PRIVATE_PORT")]
    private_port: Option<String>,
}

/// Arguments of `orca top`.
#[derive(Debug, Args)]
pub struct TopArgs {
    /// Container name or ID
    container: String,
    /// Options for ps: -ef, aux, or -o with a list of columns
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "PS OPTION")]
    ps: Vec<String>,
}

/// Pauses all processes in the given containers.
pub async fn pause(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    for_each_container(host, args.names(), "pause", MAX_CONCURRENT, async |client, container| {
        client.node.pause_container(PauseContainerRequest { container: container.id }).await?;
        Ok(())
    })
    .await
}

/// Unpauses all processes in the given containers.
pub async fn unpause(host: &DaemonTarget, args: ContainerNames) -> Result<()> {
    for_each_container(host, args.names(), "unpause", MAX_CONCURRENT, async |client, container| {
        client.node.unpause_container(UnpauseContainerRequest { container: container.id }).await?;
        Ok(())
    })
    .await
}

/// Renames a container.
pub async fn rename(host: &DaemonTarget, args: RenameArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    client.node.rename_container(RenameContainerRequest { container: args.container, name: args.name }).await?;
    Ok(())
}

/// Prints a container's port mappings.
pub async fn port(host: &DaemonTarget, args: PortArgs) -> Result<()> {
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    let container = inspect(&mut client, &container).await?;
    format::write(&format_ports(&container, args.private_port.as_deref())?)
}

/// Formats a container's port mappings as `80/tcp -> 0.0.0.0:8080`. If `private` names a container port, returns only
/// the host addresses of that port.
pub fn format_ports(container: &Container, private: Option<&str>) -> Result<String> {
    let private = private.map(|text| {
        parse_private_port(text).map_err(|reason| Error::Flag { flag: "PRIVATE_PORT", value: text.into(), reason })
    });
    let private = private.transpose()?;
    let mut lines = Vec::new();
    for port in container.ports.iter().filter(|_| summary::is_up(container)) {
        let Some(published) = port.published else { continue };
        let target = (port.target, summary::protocol(port));
        for host_ip in summary::host_addresses(container, port) {
            let address = format!("{}:{published}", human::bracketed(&host_ip));
            match &private {
                None => lines.push(format!("{}/{} -> {address}", target.0, target.1)),
                Some((port, protocol)) if (*port, protocol.as_str()) == target => lines.push(address),
                Some(_) => {}
            }
        }
    }
    match private {
        Some((port, protocol)) if lines.is_empty() => {
            Err(Error::NotFound { kind: "published port", name: format!("{port}/{protocol} of {}", container.name) })
        }
        _ => Ok(lines.into_iter().map(|line| line + "\n").collect()),
    }
}

fn parse_private_port(text: &str) -> Result<(u32, String), String> {
    let (number, protocol) = flags::split_protocol(text)?;
    match number.parse::<u16>() {
        Ok(number @ 1..) => Ok((number.into(), protocol.to_string())),
        _ => Err("expected a port such as 80 or 53/udp".into()),
    }
}

/// Prints the running processes of a container.
pub async fn top(host: &DaemonTarget, args: TopArgs) -> Result<()> {
    let (mut client, container) = locate::find(&Client::connect(host).await?, &args.container).await?;
    format::write(&table::render_rows(&processes(&mut client, container, args.ps).await?))
}

/// Returns a container's processes as table rows, starting with the header row.
pub async fn processes(client: &mut Client, container: String, ps_args: Vec<String>) -> Result<Vec<Vec<String>>> {
    let reply = client.node.top_container(TopContainerRequest { container, ps_args }).await?.into_inner();
    let mut rows = vec![reply.titles];
    rows.extend(reply.processes.into_iter().map(|process| process.cells));
    Ok(rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::types::{ContainerPhase, ContainerStatus, PortSpec};

    #[test]
    fn formats_published_ports() {
        let port = |target, published, host_ip: Option<&str>| PortSpec {
            target,
            published: Some(published),
            host_ip: host_ip.map(Into::into),
            ..PortSpec::default()
        };
        let mut status = ContainerStatus::default();
        status.set_phase(ContainerPhase::Running);
        let ports_given = vec![port(80, 8080, None), port(443, 8443, Some("127.0.0.1"))];
        let mut container =
            Container { name: "web".into(), ports: ports_given, status: Some(status), ..Container::default() };
        assert_eq!(
            format_ports(&container, None).unwrap(),
            "80/tcp -> 0.0.0.0:8080\n80/tcp -> [::]:8080\n443/tcp -> 127.0.0.1:8443\n"
        );
        assert_eq!(format_ports(&container, Some("443")).unwrap(), "127.0.0.1:8443\n");
        assert_eq!(format_ports(&container, Some("80/tcp")).unwrap(), "0.0.0.0:8080\n[::]:8080\n");
        for bad in ["81", "80/udp", "0", "x", "80/icmp"] {
            assert!(format_ports(&container, Some(bad)).is_err(), "{bad}");
        }
        container.status = None;
        assert_eq!(format_ports(&container, None).unwrap(), "");
    }
}
