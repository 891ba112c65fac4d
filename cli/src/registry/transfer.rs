//! Pulls and pushes images through the daemon.

use api::image::{PullOrigin, PullRequest, PushRequest, ResolveRequest};
use docker_types::convert::pull_status;

use super::progress::ProgressBars;
use super::{credentials, parse};
use crate::client::Client;
use crate::error::Result;

/// Pulls `image`, with progress on standard error.
pub async fn pull_image(client: &mut Client, image: &str, platform: Option<&str>, quiet: bool) -> Result<()> {
    let request = pull_request(image, platform.map(str::to_owned), PullOrigin::User)?;
    pull_with(client, request, &mut ProgressBars::stderr(quiet)).await
}

/// Builds the request to pull `image`, including the user's credentials for its registry.
pub fn pull_request(image: &str, platform: Option<String>, origin: PullOrigin) -> Result<PullRequest> {
    let credentials = credentials(&parse(image)?)?;
    Ok(PullRequest { reference: image.to_owned(), platform, all_tags: false, credentials, origin: origin.into() })
}

/// Returns the current digest of `image` in its registry, without pulling it.
pub async fn resolve_digest(client: &mut Client, image: &str) -> Result<String> {
    let credentials = credentials(&parse(image)?)?;
    let request = ResolveRequest { reference: image.to_owned(), credentials };
    Ok(client.images.resolve(request).await?.into_inner().digest)
}

pub async fn pull_with(client: &mut Client, request: PullRequest, bars: &mut ProgressBars) -> Result<()> {
    let reference = parse(&request.reference)?;
    let name = if request.all_tags { reference } else { reference.with_default_tag() };
    let done = bars.follow(client::images::pull(client, request).await?).await?;
    bars.print_message(&pull_status(&name.familiar(), done.iter().any(|tag| tag.changed)));
    Ok(())
}

/// Pushes `image`, with progress on standard error.
pub async fn push_image(client: &mut Client, image: &str, quiet: bool) -> Result<()> {
    let credentials = credentials(&parse(image)?)?;
    let request = PushRequest { reference: image.to_owned(), credentials, ..PushRequest::default() };
    let mut bars = ProgressBars::stderr(quiet);
    bars.follow(client::images::push(client, request).await?).await?;
    Ok(())
}
