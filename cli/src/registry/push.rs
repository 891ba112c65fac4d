//! Pushes images through the daemon.

use api::image::PushRequest;

use super::progress::ProgressBars;
use super::{credentials, parse};
use crate::client::Client;
use crate::error::Result;

/// Pushes `image`, with progress on standard error.
pub async fn push_image(client: &mut Client, image: &str, quiet: bool) -> Result<()> {
    let credentials = credentials(&parse(image)?)?;
    let request = PushRequest { reference: image.to_owned(), credentials, ..PushRequest::default() };
    let mut bars = ProgressBars::stderr(quiet);
    bars.follow(client::images::push(client, request).await?).await?;
    Ok(())
}
