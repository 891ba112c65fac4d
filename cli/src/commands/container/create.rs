//! `orca container create`.

use api::node::CreateContainerRequest;

use super::cidfile::Cidfile;
use super::request::CreateArgs;
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;
use crate::registry;

/// Creates a container and prints its ID.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let cidfile = args.streams.id_file();
    let pull = args.pull.clone();
    let request = args.request(false)?;
    let mut cidfile = cidfile.map(Cidfile::create).transpose()?;
    let mut client = Client::connect_or_start(host).await?;
    let id = create_container(&mut client, request, &pull, cidfile.as_mut()).await?;
    format::write(&format!("{id}\n"))
}

/// Creates a container and returns its ID. Also prints the daemon's warnings and writes the ID to `cidfile`.
///
/// The user's proxy settings are added as environment variables, except for variables that the request already sets or
/// unsets.
pub async fn create_container(
    client: &mut Client,
    mut request: CreateContainerRequest,
    pull: &registry::PullFlags,
    cidfile: Option<&mut Cidfile>,
) -> Result<String> {
    let spec = request.spec.get_or_insert_default();
    for (name, value) in client.proxies() {
        if !spec.unset_env.contains(&name) {
            spec.env.entry(name).or_insert(value);
        }
    }

    let reply = registry::create_container(client, request, pull).await?;
    for warning in &reply.warnings {
        eprintln!("WARNING: {warning}");
    }

    if let Some(file) = cidfile {
        file.write(&reply.id)?;
    }
    Ok(reply.id)
}
