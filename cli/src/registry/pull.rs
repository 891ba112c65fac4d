//! `orca pull`.

use api::image::{PullRequest, ResolveRequest};
use clap::Args;

use super::{ProgressBars, credentials, parse};
use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;

/// Arguments of `orca pull`.
#[derive(Debug, Args)]
pub struct PullArgs {
    /// Download all tagged images in the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Set platform if the image is multi-platform
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM")]
    platform: Option<String>,
    /// Suppress verbose output and only print the image name
    #[arg(short, long)]
    quiet: bool,
    /// Image to pull: NAME[:TAG|@DIGEST]
    image: String,
}

/// Pulls an image.
pub async fn pull(host: &DaemonTarget, args: PullArgs) -> Result<()> {
    let reference = parse(&args.image)?;
    let with_tag = reference.tag().is_none() && reference.digest().is_none() && !args.all_tags;
    let mut client = Client::connect_or_start(host).await?;
    let mut bars = ProgressBars::stdout(args.quiet, false);
    if with_tag {
        bars.print_message("Using default tag: latest");
    }
    let request = PullRequest {
        reference: args.image,
        platform: args.platform,
        all_tags: args.all_tags,
        credentials: credentials(&reference)?,
    };
    pull_with(&mut client, request, &mut bars).await?;
    let name = if args.all_tags { reference } else { reference.with_default_tag() };
    format::write(&format!("{name}\n"))
}

/// Pulls `image`, with progress on standard error.
pub async fn pull_image(client: &mut Client, image: &str, platform: Option<&str>, quiet: bool) -> Result<()> {
    let request = pull_request(image, platform.map(str::to_owned))?;
    pull_with(client, request, &mut ProgressBars::stderr(quiet)).await
}

/// Builds the request to pull `image`, including the user's credentials for its registry.
pub fn pull_request(image: &str, platform: Option<String>) -> Result<PullRequest> {
    let credentials = credentials(&parse(image)?)?;
    Ok(PullRequest { reference: image.to_owned(), platform, all_tags: false, credentials })
}

/// Returns the current digest of `image` in its registry, without pulling it.
pub async fn resolve_digest(client: &mut Client, image: &str) -> Result<String> {
    let credentials = credentials(&parse(image)?)?;
    let request = ResolveRequest { reference: image.to_owned(), credentials, cluster: false, current: None };
    Ok(client.images.resolve(request).await?.into_inner().digest)
}

async fn pull_with(client: &mut Client, request: PullRequest, bars: &mut ProgressBars) -> Result<()> {
    let reference = parse(&request.reference)?;
    let name = if request.all_tags { reference } else { reference.with_default_tag() };
    let done = bars.follow(client.images.pull(request).await?.into_inner()).await?;
    let what = if done.iter().any(|tag| tag.changed) { "Downloaded newer image" } else { "Image is up to date" };
    bars.print_message(&format!("Status: {what} for {}", name.familiar()));
    Ok(())
}
