//! File sources for `COPY` and mounts: a build context, a stage or an image.

use std::sync::Arc;

use agent::offload::blocking;
use image::store::{BuiltLayer, CacheKey};

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::session::Origin;
use super::state::StageState;
use crate::dockerfile::{FromSource, Graph, IgnoreRules};
use crate::layer::{Context, CopyOptions, FileTree, KeyWriter, LayerTree, Selection, select, select_path, write};

/// A file tree that an instruction reads from.
#[derive(Clone)]
pub enum Source {
    /// A build context on the client.
    Context(Origin, Arc<Context>),
    /// The layers of a stage or an image.
    Layers(Arc<StageState>),
}

impl Builder {
    /// Resolves `--from`. `None` selects the main build context.
    pub(super) async fn source(self: &Arc<Builder>, from: Option<&str>) -> Result<Source> {
        let Some(from) = from else { return self.context_source(Origin::default()).await };
        match Graph::source(&self.file, &self.options, from).map_err(|error| BuildError::invalid(error.to_string()))? {
            FromSource::Stage(stage) => Ok(Source::Layers(self.wait_for_stage(stage).await?)),
            FromSource::Image(name) => self.image_source(&name).await,
            FromSource::Context(name) => match self.start.contexts.get(&name).filter(|value| !value.is_empty()) {
                Some(value) => self.image_source(value.strip_prefix("docker-image://").unwrap_or(value)).await,
                None => self.context_source(Origin::context(&name)).await,
            },
        }
    }

    /// Returns the client's build context for `origin` as a source.
    pub(super) async fn context_source(&self, origin: Origin) -> Result<Source> {
        let context = self.context(&origin).await?;
        Ok(Source::Context(origin, context))
    }

    async fn image_source(self: &Arc<Builder>, name: &str) -> Result<Source> {
        let image = self.image(name, &self.options.platform).await?;
        let layers = self.store.layers_of(&image);
        let state = StageState { layers, ..StageState::scratch(&self.options.platform, self.now) };
        Ok(Source::Layers(Arc::new(StageState { config: image.config, ..state })))
    }

    /// Converts a named build context into a single layer.
    pub(super) async fn context_layer(self: &Arc<Builder>, name: &str) -> Result<Option<BuiltLayer>> {
        let source = self.context_source(Origin::context(name)).await?;
        Ok(self.subtree(&source, "/").await?.0)
    }

    /// Hashes all files of a named build context.
    pub(super) async fn context_key(&self, name: &str) -> Result<CacheKey> {
        let source = self.context_source(Origin::context(name)).await?;
        let selection = self.select_mount_path(&source, "/").await?;
        Ok(self.hash_selection(&source, selection, KeyWriter::new("context")).await?.finish())
    }

    /// Copies `path` from a source into a separate layer. Also returns whether `path` is a single file, in which case
    /// it is named `file` in the layer.
    pub(super) async fn subtree(
        self: &Arc<Builder>,
        source: &Source,
        path: &str,
    ) -> Result<(Option<BuiltLayer>, bool)> {
        let selection = self.select_mount_path(source, path).await?;
        self.fetch(source, &selection).await?;
        let files = self.files(source).await?;
        let builder = self.clone();
        let is_file = selection.items.first().is_some_and(|item| !item.is_dir);
        let written = blocking("writing a layer", move || {
            let nothing = LayerTree::empty();
            let now = builder.now;
            let max_mtime = builder.start.source_date_epoch;
            let destination = if is_file { "/file" } else { "/" }.to_owned();
            let to = CopyOptions { destination, now, max_mtime, ..CopyOptions::default() };
            Ok(builder.store.write_layer(|out| write(files.as_ref(), &selection, &[], &nothing, &to, out).map(drop))?)
        });

        let layer = written.await?.map(|(layer, lease)| {
            self.hold_lease(lease);
            layer
        });
        Ok((layer, is_file))
    }

    /// Returns the source's file tree, unpacking its layers if necessary.
    pub(super) async fn files(&self, source: &Source) -> Result<Box<dyn FileTree + Send>> {
        match source {
            Source::Context(_, context) => Ok(Box::new(SharedContext(context.clone()))),
            Source::Layers(state) => Ok(Box::new(self.tree(state).await?)),
        }
    }

    /// Selects the files that match the source patterns of a `COPY`.
    pub(super) async fn select_sources(
        &self,
        source: &Source,
        sources: Vec<String>,
        parents: bool,
        exclude: Vec<String>,
    ) -> Result<Selection> {
        self.select_with(source, move |files| {
            let exclude = IgnoreRules::from_patterns(&exclude)
                .map_err(|reason| image::Error::Rootfs { path: "--exclude".into(), reason })?;
            select(files, &sources, parents, &exclude)
        })
        .await
    }

    /// Selects the source of a mount: one file or directory. As in BuildKit, `path` is not a glob pattern. With a
    /// pattern, one match could be written through a symlink created by another match, in a directory that the host
    /// then mounts (compare Buildah CVE-2024-1753).
    pub(super) async fn select_mount_path(&self, source: &Source, path: &str) -> Result<Selection> {
        let path = path.to_owned();
        self.select_with(source, move |files| select_path(files, &path)).await
    }

    async fn select_with(
        &self,
        source: &Source,
        select: impl FnOnce(&dyn FileTree) -> image::Result<Selection> + Send + 'static,
    ) -> Result<Selection> {
        let files = self.files(source).await?;
        let selection = blocking("looking for files", move || Ok(select(files.as_ref())?));
        selection.await.map_err(|error| match error {
            agent::Error::Image(image::Error::NoSuchPath { path }) => {
                let hint = match source {
                    Source::Context(origin, _) if *origin == Origin::default() => {
                        ": it is not in the build context, or .dockerignore excludes it"
                    }
                    _ => "",
                };
                BuildError::invalid(format!("\"{path}\": not found{hint}"))
            }
            other => other.into(),
        })
    }

    /// Adds the contents of the selected files to a cache key.
    pub(super) async fn hash_selection(
        &self,
        source: &Source,
        selection: Selection,
        mut key: KeyWriter,
    ) -> Result<KeyWriter> {
        if let Source::Context(origin, context) = source {
            self.client.digests(origin, context, context.without_digest(selection.paths())).await?;
        }
        let files = self.files(source).await?;
        let key = blocking("reading files", move || {
            selection.hash_into(files.as_ref(), &mut key)?;
            Ok(key)
        });
        Ok(key.await?)
    }

    /// Requests the contents of the selected files from the client, if the source is a build context.
    pub(super) async fn fetch(&self, source: &Source, selection: &Selection) -> Result<()> {
        let Source::Context(origin, context) = source else { return Ok(()) };
        let _turn = self.transfer.lock().await;
        let wanted = context.without_content(selection.paths());
        self.fetch_changed(origin, context, wanted).await
    }
}

/// Adapts a shared build context to the [`FileTree`] trait.
struct SharedContext(Arc<Context>);

impl FileTree for SharedContext {
    fn stat(&self, path: &[u8]) -> image::Result<Option<crate::layer::FileInfo>> {
        self.0.stat(path)
    }

    fn read_dir(&self, path: &[u8]) -> image::Result<Vec<Vec<u8>>> {
        self.0.read_dir(path)
    }

    fn open(&self, path: &[u8]) -> image::Result<Box<dyn std::io::Read + '_>> {
        self.0.open(path)
    }

    fn digest(&self, path: &[u8]) -> image::Result<oci::Digest> {
        self.0.digest(path)
    }
}
