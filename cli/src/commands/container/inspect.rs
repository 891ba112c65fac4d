//! `orca container inspect`, which prints Docker's JSON format.

use api::node::InspectContainerRequest;
use clap::Args;
use client::containers::{Describer, describe};
use serde_json::{Value as Json, json};
use tonic::Code;

use crate::client::{Client, DaemonTarget, locate};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca container inspect`.
#[derive(Debug, Args)]
pub struct InspectArgs {
    /// Format output as json or with a Go template
    #[arg(short, long)]
    format: Option<String>,
    /// Include each container's disk usage
    #[arg(short, long)]
    size: bool,
    /// Container names or IDs
    #[arg(required = true)]
    containers: Vec<String>,
}

/// Prints a JSON array with one object per container. Reports unknown containers on stderr.
pub async fn inspect(host: &DaemonTarget, args: InspectArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let InspectArgs { format, size, containers } = args;
    let mut local = Describer::default();
    format::print_all(format.as_deref(), &containers, async |name| find(&mut client, &mut local, name, size).await)
        .await
}

/// Looks up a container by name or ID and returns its Docker inspect object. `local` serves the client's own node.
pub async fn find(client: &mut Client, local: &mut Describer, name: &str, size: bool) -> Result<Json> {
    match client.node.inspect_container(InspectContainerRequest { container: name.into(), size }).await {
        Ok(found) => return Ok(json!(local.describe(client, found.get_ref()).await?)),
        Err(status) if status.code() == Code::NotFound => {}
        Err(status) => return Err(status.into()),
    }

    let (mut client, container) = locate::find(client, name).await?;
    let request = InspectContainerRequest { container, size };
    let container = client.node.inspect_container(request).await?.into_inner();
    Ok(json!(describe(&mut client, &container).await?))
}

#[cfg(test)]
mod tests {
    use api::node::Container;
    use docker_types::parse::{mount, mount_flag};
    use model::ContainerSpec;

    use super::*;
    use crate::opts::mounts::volume;

    #[test]
    fn mount_flag_appears_under_mounts_and_volume_flag_under_binds() {
        let root = std::path::Path::new("/");
        let mounts = [
            volume("/host:/a:ro", root),
            volume("data:/b", root),
            volume("/own", root),
            mount_flag("type=bind,source=/host,target=/c,bind-propagation=rslave", root).and_then(mount),
            mount_flag("source=data,target=/d,volume-subpath=x,volume-opt=type=tmpfs", root).and_then(mount),
        ];

        let spec = ContainerSpec { mounts: mounts.map(Result::unwrap).to_vec(), ..ContainerSpec::default() };
        let object = json!(docker_types::container::host_config(&Container::default(), &spec));
        assert_eq!(object["Binds"], json!(["/host:/a:ro", "data:/b"]));
        let driver = json!({ "Name": "local", "Options": { "type": "tmpfs" } });
        assert_eq!(
            object["Mounts"],
            json!([
                { "Type": "bind", "Source": "/host", "Target": "/c", "BindOptions": { "Propagation": "rslave" } },
                { "Type": "volume", "Source": "data", "Target": "/d",
                    "VolumeOptions": { "Subpath": "x", "DriverConfig": driver } },
            ])
        );
    }
}
