//! `orca image push`.

use api::image::PushRequest;
use clap::Args;

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format;
use crate::registry::{ProgressBars, credentials, parse};

/// Arguments of `orca push`.
#[derive(Debug, Args)]
pub struct PushArgs {
    /// Push every local tag of the repository
    #[arg(short, long)]
    all_tags: bool,
    /// Push the image only if it matches this platform
    #[arg(long)]
    platform: Option<String>,
    /// Suppress verbose output and only print the image name
    #[arg(short, long)]
    quiet: bool,
    /// Image to push: NAME[:TAG]
    image: String,
    /// Push the image under this name, without tagging it locally
    #[arg(conflicts_with = "all_tags")]
    destination: Option<String>,
}

/// Pushes an image.
pub async fn push(host: &DaemonTarget, args: PushArgs) -> Result<()> {
    let (target, images) = match args.destination {
        Some(destination) => (destination, vec![args.image]),
        None => (args.image, Vec::new()),
    };

    let reference = parse(&target)?;
    let with_tag = reference.tag().is_none() && !args.all_tags;
    let client = Client::connect(host).await?;
    let mut bars = ProgressBars::stdout(args.quiet, true);
    if with_tag {
        bars.print_message("Using default tag: latest");
    }

    let request = PushRequest {
        credentials: credentials(&reference)?,
        reference: target,
        all_tags: args.all_tags,
        platform: args.platform,
        images,
    };

    bars.follow(client::images::push(&client, request).await?).await?;
    if args.quiet {
        let name = if args.all_tags { reference } else { reference.with_default_tag() };
        format::write(&format!("{name}\n"))?;
    }
    Ok(())
}
