//! `orca container port`.

use api::node::Container;
use clap::Args;
use docker_types::convert::summary;

use super::batch::inspect;
use crate::client::{Client, DaemonTarget, locate};
use crate::error::{Error, Result};
use crate::opts::ValueError;
use crate::output::{format, human};

/// Arguments of `orca port`.
#[derive(Debug, Args)]
pub struct PortArgs {
    /// Container name or ID
    container: String,
    /// Container port to look up: PORT[/PROTOCOL]
    #[arg(value_name = "PRIVATE_PORT")]
    private_port: Option<String>,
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
        parse_private_port(text).map_err(|error| Error::Flag {
            flag: "PRIVATE_PORT",
            value: text.into(),
            reason: error.to_string(),
        })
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

fn parse_private_port(text: &str) -> Result<(u32, String), ValueError> {
    let (number, protocol) = model::port::split_protocol(text)?;
    match number.parse::<u16>() {
        Ok(number @ 1..) => Ok((number.into(), protocol.to_string())),
        _ => Err("expected a port such as 80 or 53/udp".into()),
    }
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
