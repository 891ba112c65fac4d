//! `orca service create`.

use api::control::CreateServiceRequest;
use client::services::generate_name;
use model::ServiceId;

use super::args::CreateArgs;
use super::progress::{self, Operation};
use super::wait::change_failed;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::{format, reporter};
use crate::registry::{ResolveImage, credentials, credentials_to_store, pin_images, pull_private};

/// Creates a service and waits for it to converge.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let wait = args.common.wait.clone();
    let mut client = Client::connect_or_start(host).await?;
    let name = match &args.name {
        Some(name) if !name.is_empty() => name.clone(),
        _ => generate_name(&mut client, args.image_and_command.first().map_or("", String::as_str)).await?,
    };

    let resolves = !args.common.no_resolve_image;
    let with_registry_auth = args.common.with_registry_auth;
    let allow_public = args.common.allow_public;
    let mut spec = args.spec(name)?;
    compose::routes::check_proxy_ports(&reporter::session(&client), None, std::slice::from_ref(&spec)).await?;
    if resolves {
        pin_images(&mut client, std::slice::from_mut(&mut spec), &[], ResolveImage::Always).await?;
    }
    client::declared_volumes::check(&client, std::slice::from_ref(&spec), credentials).await?;
    if with_registry_auth {
        pull_private(&mut client, [spec.container.image.clone()].into(), !wait.shows_progress()).await?;
    }

    let registry_credentials = credentials_to_store(std::slice::from_ref(&spec), with_registry_auth)?;
    let request = CreateServiceRequest { spec: Some(spec.into()), registry_credentials, allow_public };
    let reply = client::services::create_with(&mut client, request).await.map_err(change_failed)?;
    reply.warnings.iter().for_each(|warning| crate::output::options::warn(warning));
    format::write(&format!("{}\n", reply.id))?;
    progress::wait(&mut client, parse_service_id(&reply.id)?, reply.version, Operation::Update, &wait).await
}

fn parse_service_id(id: &str) -> Result<ServiceId> {
    id.parse().map_err(|_| Error::Protocol(format!("the daemon returned an invalid service ID {id:?}")))
}
