//! `orca image pull`.

use api::image::PullRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;
use crate::registry::transfer::pull_with;
use crate::registry::{ProgressBars, credentials, parse};

/// Arguments of `orca pull`.
#[derive(Debug, Args)]
pub struct PullArgs {
    /// Pull every tag of the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Platform to choose from a multi-platform image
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
        ..PullRequest::default()
    };

    pull_with(&mut client, request, &mut bars).await?;
    let name = if args.all_tags { reference } else { reference.with_default_tag() };
    format::write(&format!("{name}\n"))
}
