//! Executes a Dockerfile for the `Build` RPC.
//!
//! The client sends the Dockerfile and then only responds to requests: the names of its files, the digests of changed
//! files that a `COPY` uses, their contents for uncached steps, and registry credentials. Stages are built
//! concurrently, each as soon as its base is ready. A `RUN` is an ordinary container that is hidden from listings.
//!
//! - [`job`]: state of the entire build.
//! - [`builder`]: the build for one platform.
//! - [`session`]: requests to the client.
//! - [`contexts`]: the client's files, and their cache.
//! - [`stage`], [`state`]: one stage and its result so far.
//! - [`copy`], [`run`], [`mounts`]: the steps.
//! - [`export`]: build outputs.
//! - [`release`]: the builds of `stack deploy --build`.
//! - [`confinement`]: the limits of a deployer's build.
//! - [`lint`]: Dockerfile lint checks.

mod builder;
mod confinement;
mod contexts;
mod copy;
mod error;
mod export;
mod job;
mod lint;
mod mounts;
mod owner;
mod release;
mod remote;
mod remote_cache;
mod run;
mod session;
mod sources;
mod ssh;
mod stage;
mod state;

use std::sync::Arc;

use agent::Error;
use agent::offload::blocking;
use agent::server::ImagesService;
use api::image as wire;
use oci::Reference;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

pub use self::confinement::BuildQueues;
use self::confinement::Confinement;
pub use self::error::FailureParts;
use self::job::BuildJob;
pub use self::run::has_emulator;
use self::session::BuildSession;

/// Number of messages buffered for a slow client.
const CHANNEL_CAPACITY: usize = 64;

/// The messages of a build. The channel is bounded, so a slow client applies backpressure.
pub type OutputStream = ReceiverStream<Result<wire::BuildOutput, Status>>;

/// Starts a build in the background. Dropping the returned stream cancels the build.
pub async fn build(
    images: &ImagesService,
    queues: &BuildQueues,
    mut inputs: Streaming<wire::BuildInput>,
) -> Result<OutputStream, Status> {
    use wire::build_input::Input;
    let Some(Input::Start(start)) = inputs.message().await?.and_then(|message| message.input) else {
        return Err(Status::invalid_argument("invalid build stream: the first build message must be a start message"));
    };
    let names = start.tags.iter().map(|tag| tag.parse::<Reference>()).collect::<Result<Vec<_>, _>>();
    let names = names.map_err(Error::from)?;
    export::check(&start, &names)?;
    let confinement = Confinement::new(images.access(), queues, &names)?;

    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    let client = BuildSession::new(inputs, sender.clone());
    let job = Arc::new(BuildJob::new(images.clone(), client, start, confinement)?);
    if job.start.export() == wire::BuildExport::Image && job.start.release.is_none() {
        job.local_names(&names).await?;
    }
    let images = images.clone();
    let store = images.node().images.clone();

    tokio::spawn(async move {
        let outcome = tokio::select! {
            outcome = builder::run(job, names) => outcome,
            // Dropping the build future cancels all work in progress.
            () = sender.closed() => return,
        };
        if let Err(failure) = outcome {
            let _ = sender.send(Err(images.explain_space(failure.into()).await)).await;
        }

        drop(sender);
        if let Err(error) = blocking("trimming the build cache", move || Ok(store.trim_cache()?)).await {
            tracing::warn!(%error, "failed to trim the build cache; it may exceed its size limit");
        }
    });
    Ok(ReceiverStream::new(receiver))
}
