//! The `COPY` and `ADD` instructions.

use std::sync::Arc;

use agent::offload::blocking;
use futures::FutureExt;
use image::store::CacheKey;
use sys::redact::redact_url;

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::remote::{RemoteSource, is_remote};
use super::sources::Source;
use super::stage::{StageCursor, Step, StepLayer, absolute};
use super::state::StageState;
use crate::dockerfile::{Copy, Expander, Instruction};
use crate::layer::{Chmod, CopyOptions, InlineFile, KeyWriter, locate_destination, remove_repeats, write};

/// The source of the files in a `COPY` or `ADD` layer.
#[derive(Clone)]
enum CopySource {
    /// A build context, stage or image.
    Local(Source),
    /// A URL or repository, which is fetched only if the layer is not cached.
    Remote(RemoteSource),
}

/// The sources and options of one `COPY` or `ADD` layer, with variables expanded.
#[derive(Clone)]
struct CopyPart {
    from: CopySource,
    sources: Vec<String>,
    exclude: Vec<String>,
    heredocs: Vec<InlineFile>,
    destination: String,
    chown: Option<String>,
    chmod: Option<String>,
    link: bool,
    parents: bool,
    unpack: bool,
}

impl CopyPart {
    /// Returns whether the layer can be reused on other base layers, as `--link` requests. Names of owners and implied
    /// directories are looked up in those layers.
    fn is_independent(&self) -> bool {
        let is_number = |owner: &String| owner.bytes().all(|byte| byte.is_ascii_digit() || byte == b':');
        self.link && !self.parents && !self.unpack && self.chown.iter().all(is_number)
    }

    /// Starts the layer's cache key with everything except the source files. `base` stands for the layers below.
    fn key(&self, base: &CacheKey) -> KeyWriter {
        let mut key = KeyWriter::new(if self.link { "copy --link" } else { "copy" });
        key.field(base.to_string());
        key.field(&self.destination).field([u8::from(self.unpack), u8::from(self.parents)]);
        key.list(self.chown.iter()).list(self.chmod.iter()).list(&self.sources).list(&self.exclude);
        key.list(self.heredocs.iter().flat_map(|text| [text.name.as_bytes(), text.content.as_slice()]));
        key
    }
}

impl Builder {
    pub(super) async fn copy_step(
        self: &Arc<Builder>,
        place: &mut StageCursor<'_>,
        state: &mut StageState,
        instruction: &Instruction,
        copy: &Copy,
    ) -> Result<()> {
        let name = self.next_step_name(place, state, &instruction.text);
        for part in self.copy_parts(state, copy).await? {
            let base = self.base_key(state, &part).await?;
            let mut key = part.key(&base);
            let mut content_key = None;
            match &part.from {
                // Key on the source layers first, since identical layers are enough for a cache hit. If the layers
                // differ, fall back to `content_key`, because the copied files may still be identical.
                CopySource::Local(source @ Source::Layers(layers)) => {
                    key.field("layers").field(layers.chain().map(|chain| chain.to_string()).unwrap_or_default());
                    let source = source.clone();
                    let taken = part.clone();
                    let key = part.key(&base);
                    let described = async move { Ok(self.hash_sources(&source, &taken, key).await?.finish()) };
                    content_key = (!part.sources.is_empty()).then(|| described.boxed());
                }
                CopySource::Local(source) => key = self.hash_sources(source, &part, key).await?,
                CopySource::Remote(remote) => drop(key.list(remote.key_fields())),
            }

            let step =
                Step { name: name.clone(), created_by: instruction.text.clone(), key: key.finish(), content_key };
            let make = self.write_copy_layer(state.clone(), part);
            self.execute_step(place, state, step, |_| make).await?;
        }
        Ok(())
    }

    /// Hashes what the part's layer depends on in the layers below it.
    async fn base_key(&self, state: &StageState, part: &CopyPart) -> Result<CacheKey> {
        if self.is_dry_run || !part.is_independent() {
            return Ok(state.key("layers").finish());
        }

        let root = self.tree(state).await?;
        let path = part.destination.clone();
        let location = blocking("looking for a destination", move || Ok(locate_destination(&root, &path)?)).await?;
        let mut key = KeyWriter::new("destination");
        key.list(location);
        Ok(key.finish())
    }

    /// Adds the contents of the part's source files to `key`.
    async fn hash_sources(&self, source: &Source, part: &CopyPart, key: KeyWriter) -> Result<KeyWriter> {
        let selection = self.select_sources(source, part.sources.clone(), part.parents, part.exclude.clone()).await?;
        self.hash_selection(source, selection, key).await
    }

    /// Splits an instruction into parts, each of which becomes one layer. Each remote source of `ADD` is a separate
    /// part; all other sources share one.
    async fn copy_parts(self: &Arc<Builder>, state: &StageState, copy: &Copy) -> Result<Vec<CopyPart>> {
        let expand = |text: &String| self.expand(state, text);
        let flag = |value: Option<&String>| -> Result<Option<String>> {
            Ok(value.map(expand).transpose()?.filter(|text| !text.is_empty()))
        };
        let checksum = flag(copy.checksum.as_ref())?;
        let chmod = flag(copy.chmod.as_ref())?;
        chmod.as_deref().map(Chmod::parse).transpose().map_err(|error| BuildError::invalid(error.to_string()))?;
        let part = CopyPart {
            // Without sources only heredocs are written, so the build context is not requested.
            from: CopySource::Local(Source::Layers(Arc::new(StageState::scratch(&self.options.platform, self.now)))),
            sources: Vec::new(),
            exclude: copy.exclude.iter().map(expand).collect::<Result<_>>()?,
            heredocs: Vec::new(),
            destination: absolute(state, &expand(&copy.destination)?),
            chown: flag(copy.chown.as_ref())?,
            chmod,
            link: copy.link,
            parents: copy.parents,
            unpack: copy.is_add && copy.unpack.unwrap_or(true),
        };

        let sources = copy.sources.iter().map(expand).collect::<Result<Vec<_>>>()?;
        if let Some(source) = sources.iter().find(|source| !copy.is_add && is_remote(source)) {
            let source = redact_url(source);
            return Err(BuildError::invalid(format!("{source}: COPY does not support remote sources; use ADD")));
        }

        let (remote, own): (Vec<_>, Vec<_>) = sources.into_iter().partition(|source| copy.is_add && is_remote(source));
        if remote.is_empty() && checksum.is_some() {
            return Err(BuildError::invalid("--checksum applies only to remote sources"));
        }

        let mut parts = Vec::new();
        for source in remote {
            let from = CopySource::Remote(self.resolve_remote(&source, checksum.as_deref(), copy.keep_git_dir).await?);
            let unpack = copy.unpack.unwrap_or(false);
            parts.push(CopyPart { from, sources: vec![source], unpack, ..part.clone() });
        }

        if !own.is_empty() {
            let from = CopySource::Local(self.source(copy.from.as_deref()).await?);
            parts.push(CopyPart { from, sources: own, heredocs: self.heredoc_files(state, copy)?, ..part });
        } else if !copy.heredocs.is_empty() {
            parts.push(CopyPart { heredocs: self.heredoc_files(state, copy)?, ..part });
        }
        Ok(parts)
    }

    /// Copies the part's files into a new layer.
    async fn write_copy_layer(self: &Arc<Builder>, state: StageState, mut part: CopyPart) -> Result<StepLayer> {
        let source = match part.from {
            CopySource::Local(source) => source,
            CopySource::Remote(remote) => {
                let (source, path) = self.fetch_remote(&remote).await?;
                part.sources = vec![path];
                source
            }
        };

        let selection = self.select_sources(&source, part.sources, part.parents, part.exclude).await?;
        self.fetch(&source, &selection).await?;
        let files = self.files(&source).await?;
        let root = self.tree(&state).await?;
        let unpacked_owner = match &part.chown {
            Some(text) => Some(self.owner(&state, text).await?),
            None => None,
        };

        // Files from the client are owned by root. Files from a stage, an image or an archive keep their owners.
        let is_context = matches!(source, Source::Context(..));
        let builder = self.clone();
        let layer = blocking("copying files", move || {
            let owner = unpacked_owner.or(is_context.then_some((0, 0)));
            // The mode was already validated.
            let chmod = part.chmod.as_deref().and_then(|text| Chmod::parse(text).ok());
            let now = builder.now;
            let max_mtime = builder.start.source_date_epoch;
            let destination = part.destination;
            let unpack = part.unpack;
            let link = part.link;
            let to = CopyOptions { destination, owner, chmod, unpack, unpacked_owner, link, now, max_mtime };

            let store = &builder.store;
            let mut has_repeats = false;
            let written = store.write_layer(|out| {
                has_repeats = write(files.as_ref(), &selection, &part.heredocs, &root, &to, out)?;
                Ok(())
            })?;

            if has_repeats && let Some((draft, _)) = &written {
                return Ok(store.write_layer(|out| remove_repeats(|| store.blob_reader(&draft.descriptor), out))?);
            }
            Ok(written)
        });
        Ok(layer.await?)
    }

    /// Returns the instruction's heredocs as files, with variables expanded.
    fn heredoc_files(&self, state: &StageState, copy: &Copy) -> Result<Vec<InlineFile>> {
        let lookup = |name: &str| state.scope.value(&state.config.config, name);
        let expander = Expander::new(&lookup, self.file.directives.escape);
        let text = |own: &crate::dockerfile::Heredoc| {
            let content = if own.expand {
                expander.expand_heredoc(&String::from_utf8_lossy(&own.bytes))?.into_bytes()
            } else {
                own.bytes.clone()
            };
            Ok(InlineFile { name: own.name.clone(), content })
        };
        copy.heredocs.iter().map(text).collect::<std::result::Result<_, String>>().map_err(BuildError::invalid)
    }
}
