//! A build whose inputs are known.

use api::chunks::ChunkReader;
use api::image::build_output::Output;
use api::image::{BuildCacheExport, BuildDone, BuildExport, BuildStart};
use docker_api::http::Engine;
use tokio::sync::mpsc;

use super::session::{ArchiveImage, Client};
use super::status::Progress;
use super::transfer::blocking;
use crate::client::{BuildContext, Error, OutputOptions, Result, Session};

/// A build that can run several times. The builder has one output per run, so further outputs come from further runs,
/// in which every step is cached.
pub struct Job {
    pub engine: Engine,
    pub client: Client,
    pub session: Session,
    /// The settings and inputs, without an output.
    pub start: BuildStart,
}

/// The settings of one run.
#[derive(Default)]
pub struct Run {
    pub export: BuildExport,
    pub options: OutputOptions,
    pub cache_to: BuildCacheExport,
    /// Whether the job has run before. Only the export is then reported.
    pub is_repeat: bool,
}

/// The result of one run.
pub struct Built {
    pub done: BuildDone,
    /// The ID of the image that holds the exported cache.
    pub cache: Option<String>,
}

impl Job {
    /// Runs the build, and sends the archive that it exports, if any, to `output`.
    pub async fn run(&self, run: Run, progress: &Progress, output: Option<mpsc::Sender<Vec<u8>>>) -> Result<Built> {
        let Run { export, options, cache_to, is_repeat } = run;
        let mut start = BuildStart { export: export.into(), cache_to: cache_to.into(), ..self.start.clone() };
        options.apply(&mut start);
        if is_repeat {
            (start.no_cache, start.no_cache_filter, start.pull) = (false, Vec::new(), false);
        }

        let mut events = self.session.start(&self.engine, start).await?;
        let mut done = None;
        let mut cache = None;
        let mut is_reported = !is_repeat;
        while let Some(event) = events.next_event().await? {
            match &event {
                Output::Step(step) => is_reported |= step.name.starts_with("exporting"),
                Output::Done(last) => done = Some(last.clone()),
                Output::Cache(id) => cache = Some(id.clone()),
                _ => {}
            }

            match (event, &output) {
                // If the receiver has failed, it reports its own error.
                (Output::Export(chunk), Some(output)) => drop(output.send(chunk).await),
                (event, _) if is_reported => progress.send(event).await,
                _ => {}
            }
        }
        Ok(Built { done: done.ok_or_else(|| Error::input("the build ended without a result"))?, cache })
    }

    /// Runs the build, and stores the archive that it exports in a temporary file.
    pub async fn run_to_archive(&self, run: Run, progress: &Progress) -> Result<(Built, BuildContext)> {
        let (output, mut chunks) = mpsc::channel(1);
        let (sender, upload) = ChunkReader::channel();
        let forward = async move {
            while let Some(chunk) = chunks.recv().await {
                let _ = sender.send(Ok(chunk)).await;
            }
        };
        let fetcher = self.client.fetcher.clone();
        let read = blocking(move || BuildContext::from_archive(upload, &fetcher));
        let (built, (), archive) = tokio::join!(self.run(run, progress, Some(output)), forward, read);
        Ok((built?, archive?))
    }

    /// Returns the image of a job that has already run, with all its platforms, for use in another build.
    pub async fn image(&self) -> Result<ArchiveImage> {
        let run = Run { export: BuildExport::Archive, is_repeat: true, ..Run::default() };
        let (unread, _) = Progress::channel();
        Ok(ArchiveImage(self.run_to_archive(run, &unread).await?.1))
    }
}
