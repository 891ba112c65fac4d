//! The outputs of a build: BuildKit's exporters and cache exporters.

use std::collections::BTreeSet;

use api::client::Connection;
use api::image::build_output::Output;
use api::image::progress::Event;
use api::image::{BuildCacheExport, BuildDone, BuildExport, BuildLayer, PushRequest, SaveRequest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use oci::Reference;
use tokio::sync::mpsc;

use super::job::{Built, Job, Run};
use super::options::{attestation_warning, text, unsupported};
use super::proto::{Attrs, Backend, SolveRequest};
use super::session::ArchiveImage;
use super::status::{OWN_STEP, Progress};
use super::transfer::{blocking, chunks, receive_archive};
use crate::client::{Error, Keyring, OutputOptions, Result, cache_warning, flag, remove_cache_image, with_tag};

/// The key of the image's ID in the metadata of a build.
pub const IMAGE_ID: &str = "containerimage.config.digest";
/// The key of the image's comma-separated names in the metadata of a build.
pub const IMAGE_NAMES: &str = "image.name";

/// The validated outputs of a build.
pub struct Outputs {
    /// Never empty.
    exporters: Vec<Exporter>,
    caches: Vec<Cache>,
    warnings: BTreeSet<String>,
}

struct Exporter {
    run: Run,
    destination: Destination,
}

enum Destination {
    Node,
    File,
    Directory,
    Layout,
}

struct Cache {
    destination: CacheDestination,
    mode: BuildCacheExport,
    ignores_errors: bool,
}

enum CacheDestination {
    Registry(Reference),
    /// The client's name for a layout.
    Layout(String),
}

impl Outputs {
    /// Validates the exporters and cache exporters of a request.
    pub fn parse(request: &SolveRequest) -> Result<Outputs> {
        let single = [Backend { kind: request.exporter.clone(), attrs: request.exporter_attrs.clone() }];
        let exporters = if request.exporters.is_empty() { &single[..] } else { &request.exporters[..] };
        let exporters = exporters.iter().map(Exporter::parse).collect::<Result<Vec<_>>>()?;
        let caches = request.caches.iter().flat_map(|caches| &caches.exports);
        // buildx adds the digest to a local import.
        let imports = request.caches.iter().flat_map(|caches| &caches.imports).filter(|cache| cache.kind != "local");

        let mut warnings = BTreeSet::from_iter(attestation_warning(&request.attrs));
        warnings.extend(exporters.iter().filter_map(|exporter| exporter.run.options.warning.clone()));
        warnings.extend(caches.clone().chain(imports).filter_map(|cache| cache_warning(&cache.kind, &cache.attrs)));

        let caches = caches.filter_map(|cache| Cache::parse(cache).transpose()).collect::<Result<_>>()?;
        Ok(Outputs { exporters, caches, warnings })
    }

    /// Runs `job` and writes every output. Returns the metadata that BuildKit's exporters would return.
    pub async fn write(self, job: &Job, progress: &Progress) -> Result<Attrs> {
        for warning in self.warnings {
            progress.send(Output::Warning(warning)).await;
        }

        let mut cache_to = self.caches.iter().map(|cache| cache.mode).max();
        let mut metadata = Attrs::new();
        for (number, mut exporter) in self.exporters.into_iter().enumerate() {
            (exporter.run.cache_to, exporter.run.is_repeat) = (cache_to.take().unwrap_or_default(), number > 0);
            let is_local = exporter.run.export == BuildExport::Image && !exporter.run.options.push;
            let Built { done, cache } = Box::pin(exporter.write(number, job, progress, &mut metadata)).await?;
            describe_image(done, is_local, &mut metadata);
            if let Some(id) = cache {
                let written = Box::pin(write_caches(&self.caches, &id, job, progress, &mut metadata)).await;
                remove_cache_image(&job.engine, &id).await;
                written?;
            }
        }
        Ok(metadata)
    }
}

/// Adds an image to the metadata. buildx takes the digest for the ID, so an image that exists only on the node has its
/// ID as the digest, as in Docker.
fn describe_image(done: BuildDone, is_local: bool, metadata: &mut Attrs) {
    let (Some(id), Some(digest)) = (done.id, done.digest) else { return };
    let known = metadata.entry("containerimage.digest".into()).or_insert_with(|| id.clone());
    if !is_local {
        *known = digest;
    }
    metadata.insert(IMAGE_ID.into(), id);
    if !done.names.is_empty() {
        metadata.insert(IMAGE_NAMES.into(), done.names.join(","));
    }
}

impl Exporter {
    fn parse(Backend { kind, attrs }: &Backend) -> Result<Exporter> {
        let (export, destination) = match kind.as_str() {
            "" | "cacheonly" => (BuildExport::None, Destination::Node),
            "moby" | "image" => (BuildExport::Image, Destination::Node),
            "local" => (BuildExport::Files, Destination::Directory),
            "tar" => (BuildExport::Files, Destination::File),
            "oci" | "docker" if flag(attrs, "tar")? == Some(false) => (BuildExport::Archive, Destination::Layout),
            "oci" | "docker" => (BuildExport::Archive, Destination::File),
            other => {
                return Err(unsupported(format!("the exporter {other:?}"), "use image, local, tar, oci or docker"));
            }
        };
        Ok(Exporter { run: Run { export, options: OutputOptions::parse(attrs)?, ..Run::default() }, destination })
    }

    async fn write(self, number: usize, job: &Job, progress: &Progress, metadata: &mut Attrs) -> Result<Built> {
        let client = job.client.clone();
        match self.destination {
            Destination::Node => job.run(self.run, progress, None).await,
            Destination::File => {
                let (output, chunks) = mpsc::channel(4);
                Ok(tokio::try_join!(job.run(self.run, progress, Some(output)), client.send_file(number, chunks))?.0)
            }
            Destination::Directory => {
                let (built, tree) = job.run_to_archive(self.run, progress).await?;
                progress.step("copying files", blocking(move || client.send_tree(number, &tree))).await?;
                Ok(built)
            }
            Destination::Layout => {
                let (built, archive) = job.run_to_archive(self.run, progress).await?;
                let send = blocking(move || ArchiveImage(archive).send(&client, "export"));
                let descriptor = progress.step("copying blobs", send).await?;
                metadata.insert("containerimage.descriptor".into(), STANDARD.encode(descriptor));
                Ok(built)
            }
        }
    }
}

impl Cache {
    fn parse(Backend { kind, attrs }: &Backend) -> Result<Option<Cache>> {
        let attr = |key| text(attrs, key).unwrap_or_default();
        let destination = match kind.as_str() {
            "registry" => CacheDestination::Registry(attr("ref").parse::<Reference>()?.with_default_tag()),
            "local" => CacheDestination::Layout(format!("local:{}", attr("dest"))),
            // Every image has an inline cache, and other types cause a warning.
            _ => return Ok(None),
        };
        let mode = if attr("mode") == "max" { BuildCacheExport::All } else { BuildCacheExport::Target };
        Ok(Some(Cache { destination, mode, ignores_errors: flag(attrs, "ignore-error")? == Some(true) }))
    }
}

/// Exports the cache image `id`.
async fn write_caches(caches: &[Cache], id: &str, job: &Job, progress: &Progress, metadata: &mut Attrs) -> Result<()> {
    for cache in caches {
        let written = match &cache.destination {
            CacheDestination::Registry(name) => {
                progress.step("exporting cache to registry", push(id, name.clone(), job, progress)).await
            }
            CacheDestination::Layout(store) => {
                let saved = progress.step("exporting cache to client directory", save(id, store.clone(), job)).await;
                saved.map(|descriptor| drop(metadata.insert("cache.manifest".into(), descriptor)))
            }
        };
        if !cache.ignores_errors {
            written?;
        }
    }
    Ok(())
}

async fn push(id: &str, name: Reference, job: &Job, progress: &Progress) -> Result<()> {
    let client = job.client.clone();
    let reference = name.to_string();
    let credentials = blocking(move || client.credentials(&name)).await?;
    let request = PushRequest { reference: reference.clone(), credentials, ..PushRequest::default() };
    let push = async {
        let mut updates = client::images::push(&job.engine, request).await?;
        while let Some(update) = updates.message().await? {
            if let Some(Event::Layer(layer)) = update.event {
                progress.send(Output::Layer(BuildLayer { step: OWN_STEP, layer: Some(layer) })).await;
            }
        }
        Ok::<_, Error>(())
    };
    with_tag(Connection::clone(&job.engine), id, &reference, push).await?
}

/// Copies an image to a layout of the client, and returns its descriptor.
async fn save(id: &str, store: String, job: &Job) -> Result<String> {
    let request = SaveRequest { images: vec![id.to_owned()], ..SaveRequest::default() };
    let saved = job.engine.images.clone().save(request).await?.into_inner();
    let client = job.client.clone();
    let archive = receive_archive(chunks(saved, |message| message.chunk), &client.fetcher).await?;
    blocking(move || ArchiveImage(archive).send(&client, &store)).await
}
