//! Accounts for the disk space of the data directory, and completes errors about space.
//!
//! - `usage`: measures what takes the space
//! - `advice`: the text for errors. Pure

mod advice;
mod usage;

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use image::content::DiskBudget;
use model::ErrorText;
use model::access::ReadScope;
use tokio::sync::Mutex;
use tonic::Status;

use crate::offload::blocking;
use crate::{Error, Result};
pub use usage::Usage;

/// How long an error waits for the measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time between two checks of the reserve while another process writes.
const RESERVE_INTERVAL: Duration = Duration::from_millis(100);
/// The start of every explanation.
const NODE: &str = ". That node";

/// Held during a measurement, so that concurrent errors do not keep the disk busy.
static MEASURING: Mutex<()> = Mutex::const_new(());

/// Which snapshots an error may name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reader {
    /// The reader sees all stacks.
    Node,
    /// The reader may see only the volume that the error is about.
    Stack,
}

impl Reader {
    /// Returns the reader that has `scope`.
    pub fn of(scope: &ReadScope) -> Self {
        if *scope == ReadScope::All { Self::Node } else { Self::Stack }
    }
}

/// Measures what takes the space on the disk of `data_dir`.
///
/// # Errors
/// Fails if the daemon is shutting down.
pub async fn measure(data_dir: &Path) -> Result<Usage> {
    let data_dir = data_dir.to_owned();
    let turn = MEASURING.lock().await;
    blocking("measuring the data directory", move || {
        let _turn = turn;
        Ok(Usage::measure(&data_dir))
    })
    .await
}

/// Returns whether `message` says that `data_dir` lacks space. The errors of helper processes arrive only as text.
fn is_about_space(data_dir: &Path, message: &str) -> bool {
    let is_refused = message.contains("No space left on device") || message.contains("uota exceeded");
    let is_in_data_dir = message.contains(&*data_dir.to_string_lossy());
    let is_reserved = message.contains("the disk is full") || message.contains("has no space");

    // The error of a build may quote that of a pull.
    ((is_refused && is_in_data_dir) || is_reserved) && !message.contains(NODE)
}

/// Appends what takes the space, and how to free it, to an error about space. Returns other messages unchanged.
pub async fn explain(data_dir: &Path, reader: Reader, message: String) -> String {
    if !is_about_space(data_dir, &message) {
        return message;
    }

    let Ok(Ok(usage)) = tokio::time::timeout(MEASURE_TIMEOUT, measure(data_dir)).await else {
        return format!("{message}{NODE}'s `orca system df` shows what takes the space");
    };
    let may_name = |volume: &str| reader == Reader::Node || message.starts_with(&format!("volume {volume}:"));
    let uses = advice::largest_uses(&usage, may_name);
    format!("{message}{NODE} has {} MiB free. Its largest uses: {uses}", usage.free >> 20)
}

/// Like [`explain`], for the error of a request.
pub async fn explain_status(data_dir: &Path, reader: Reader, status: Status) -> Status {
    if !is_about_space(data_dir, status.message()) {
        return status;
    }

    let message = explain(data_dir, reader, status.message().to_owned()).await;
    Status::with_metadata(status.code(), message, status.metadata().clone())
}

/// Like [`explain`], for the error of a container. Its public part does not change.
pub async fn explain_text(data_dir: &Path, text: ErrorText) -> ErrorText {
    if !is_about_space(data_dir, &text) {
        return text;
    }

    let (full, public) = text.into_parts();
    ErrorText::from_parts(explain(data_dir, Reader::Stack, full).await, public)
}

/// Completes once less than the reserve for running containers is free in `data_dir`, and returns that error.
pub async fn reserve_reached(data_dir: &Path) -> Error {
    loop {
        tokio::time::sleep(RESERVE_INTERVAL).await;

        let path = data_dir.to_owned();
        let check = move || Ok(File::open(&path).map_or(Ok(()), |disk| DiskBudget::check_usable(&disk, &path))?);
        match blocking("measuring free disk space", check).await {
            Err(Error::Image(error)) if error.is_disk_full() => return Error::Image(error),
            _ => {}
        }
    }
}
