//! Implements `--pull`: pulls the image of a container or service according to the pull policy.

use api::missing::Missing;
use api::node::{CreateContainerRequest, CreateContainerResponse};
use clap::{Args, ValueEnum};
use client::images::find_image;

use super::transfer::pull_image;
use crate::client::Client;
use crate::error::{Error, Result};

/// When to pull an image.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum PullPolicy {
    /// Always pull the image
    Always,
    /// Pull the image if it is not present on the node
    #[default]
    #[value(alias = "")]
    Missing,
    /// Never pull the image
    Never,
}

/// The pull-related flags of `run` and `create`.
#[derive(Debug, Clone, Args)]
pub struct PullFlags {
    /// When to pull the image: always, missing, never
    #[arg(long = "pull", value_enum, default_value_t, value_name = "POLICY", hide_possible_values = true)]
    policy: PullPolicy,
    /// Platform to choose from a multi-platform image, such as linux/arm64
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM")]
    platform: Option<String>,
    /// Hide the progress of pulls
    #[arg(short, long)]
    quiet: bool,
}

impl PullFlags {
    /// Returns the requested platform, or `None` for the node's own.
    fn platform(&self) -> Option<&str> {
        self.platform.as_deref().filter(|platform| !matches!(*platform, "" | "linux"))
    }
}

/// Creates a container, pulling its image first if the flags require it.
pub async fn create_container(
    client: &mut Client,
    request: CreateContainerRequest,
    flags: &PullFlags,
) -> Result<CreateContainerResponse> {
    let image = request.spec.as_ref().map(|spec| spec.image.clone()).unwrap_or_default();
    let platform = flags.platform();
    if flags.policy == PullPolicy::Always || !has_platform(client, &image, flags).await? {
        pull_image(client, &image, platform, flags.quiet).await?;
        return Ok(client::containers::create(client, request).await?);
    }

    match client::containers::create(client, request.clone()).await {
        Ok(reply) => Ok(reply),
        Err(status)
            if flags.policy == PullPolicy::Missing
                && Missing::Image.is_cause_of(&status)
                && could_be_pulled(&image) =>
        {
            if !flags.quiet {
                eprintln!("Unable to find image '{}' locally", familiar(&image));
            }
            pull_image(client, &image, platform, flags.quiet).await?;
            Ok(client::containers::create(client, request).await?)
        }
        Err(status) if Missing::Image.is_cause_of(&status) => {
            Err(invalid_reference(&image).unwrap_or_else(|| status.into()))
        }
        Err(status) => Err(status.into()),
    }
}

/// Returns the parse error if `image` is neither a valid reference nor an image ID.
fn invalid_reference(image: &str) -> Option<Error> {
    let id = image.strip_prefix("sha256:").unwrap_or(image);
    let is_id = !id.is_empty() && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let error = image.parse::<oci::Reference>().err().filter(|_| !is_id)?;
    Some(Error::Registry(error.to_string()))
}

/// Returns `false` if the image exists locally but for a different platform than `--platform` requests. With `--pull
/// never`, that is an error.
async fn has_platform(client: &Client, image: &str, flags: &PullFlags) -> Result<bool> {
    let Some(text) = flags.platform() else { return Ok(true) };
    let wanted: oci::manifest::Platform = text.parse().map_err(|error: oci::Error| Error::Flag {
        flag: "--platform",
        value: text.to_owned(),
        reason: error.to_string(),
    })?;

    let Some(found) = find_image(client, image).await? else { return Ok(true) };
    if wanted.accepts(&oci::manifest::Platform::new(&found.os, &found.architecture)) {
        return Ok(true);
    }

    if flags.policy == PullPolicy::Never {
        let os = found.os;
        let architecture = found.architecture;
        return Err(Error::Registry(format!("image {image} is for {os}/{architecture}, not for {wanted}")));
    }
    Ok(false)
}

/// Returns whether `image` is a reference that can be pulled, as opposed to an image ID.
fn could_be_pulled(image: &str) -> bool {
    image.parse::<oci::Reference>().is_ok()
}

fn familiar(image: &str) -> String {
    image.parse::<oci::Reference>().map_or_else(|_| image.to_owned(), |name| name.with_default_tag().familiar())
}
