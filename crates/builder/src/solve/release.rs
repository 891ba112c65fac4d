//! The builds of `stack deploy --build`. They keep the deployed image if its source is unchanged, and move no
//! tag.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent::offload::blocking;
use api::image as wire;
use image::store::{Image, source_entry};
use model::event::EventType;
use oci::manifest::{Platform, to_json};
use oci::{Digest, Reference};
use wire::build_output::Output;

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::job::BuildJob;
use super::state::StageState;
use crate::layer::KeyWriter;

impl Builder {
    /// Hashes the inputs of all required stages. In a dry run, these depend on no step's result and on no timestamp.
    pub(super) async fn source_digest(self: &Arc<Builder>) -> Result<Digest> {
        self.build_stages().await?;

        let mut key = KeyWriter::new("source");
        key.field(to_json("labels", &self.start.labels)?).field(&self.start.target);
        key.list(self.start.source_date_epoch.map(i64::to_le_bytes));

        let stages = BTreeSet::from_iter(self.graph().order.clone());
        for stage in stages {
            let state = self.wait_for_stage(stage).await?;
            let mut config = state.config.clone();
            config.created = None;
            for entry in &mut config.history {
                entry.created = None;
            }
            key.field(stage.to_string()).list(&self.file.stages[stage].name).field(to_json("image config", &config)?);
        }
        Ok(key.finish())
    }

    /// Reports the image that was built from `source`: a deployed one, or else a new one. If it was rebuilt on
    /// this node, the steps run anyway, because the build cache may have newer results for the same source.
    pub(super) async fn build_release(
        self: &Arc<Builder>,
        name: &Reference,
        source: Digest,
        release: &wire::BuildRelease,
    ) -> Result<()> {
        let mut tags = vec![name.clone()];
        if let Some(other) = &release.compose_name {
            tags.push(other.parse::<Reference>()?);
        }

        let digest = match self.find_deployed(name, source, &release.deployed).await? {
            Some(digest) if !self.is_rebuilt(&tags, digest).await? => {
                self.report_noop_step("[internal] the deployed image has the same source".to_owned()).await?;
                digest
            }
            same_source => {
                let target = self.build_stages().await?;
                self.export_cache(std::slice::from_ref(self), std::slice::from_ref(&target)).await?;
                match same_source {
                    Some(digest) if !self.supersedes(&target, digest).await? => digest,
                    _ => self.store_release(name, source, &target).await?,
                }
            }
        };

        let done = wire::BuildDone { digest: Some(digest.to_string()), ..wire::BuildDone::default() };
        self.client.send(Output::Done(done)).await
    }

    async fn is_rebuilt(&self, tags: &[Reference], deployed: Digest) -> Result<bool> {
        let store = self.store.clone();
        let tags = Vec::from_iter(tags.iter().cloned().map(Reference::with_default_tag));
        Ok(blocking("reading an image", move || Ok(tags.iter().any(|tag| store.is_rebuilt(tag, &deployed)))).await?)
    }

    async fn supersedes(&self, target: &StageState, deployed: Digest) -> Result<bool> {
        let store = self.store.clone();
        let built = image::Store::assemble(&self.final_config(target), &target.layers)?;
        Ok(blocking("reading an image", move || Ok(store.supersedes(&built.config, &deployed))).await?)
    }

    async fn find_deployed(&self, name: &Reference, source: Digest, deployed: &[String]) -> Result<Option<Digest>> {
        if self.start.no_cache || !self.start.no_cache_filter.is_empty() {
            return Ok(None);
        }

        for root in deployed {
            let root = root.parse::<Digest>()?;
            if !self.fetch_image(name, root).await {
                continue;
            }

            let store = self.store.clone();
            let found = blocking("reading an image", move || Ok(store.built_from(&root, &source))).await?;
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    async fn store_release(&self, name: &Reference, source: Digest, target: &StageState) -> Result<Digest> {
        let mut config = self.final_config(target);
        config.history.push(source_entry(&source, config.created.clone()));

        let store = self.store.clone();
        let layers = target.layers.clone();
        let repository = name.clone();
        let writer = self.service.access().writer();
        let stored = blocking("creating an image", move || {
            let now = agent::clock::wall().unix_seconds();
            let (id, digest) =
                store.finish_build(image::catalog::Origin::Service, writer, &config, &layers, &[], now)?;
            store.add_untagged(&repository, digest, now)?;
            Ok((id, digest))
        });

        let (id, digest) = stored.await?;
        self.node.events.record(EventType::Image, "build", id.to_string(), &[("name", name.familiar())]);
        Ok(digest)
    }
}

impl BuildJob {
    /// Returns the image that this release has built as `name`, whose tag has not moved yet.
    pub(super) async fn built_earlier(&self, name: Reference, platform: &Platform) -> Result<Option<Image>> {
        let built = self.start.release.as_ref().and_then(|release| release.built.get(&name.to_string()));
        let Some(root) = built else { return Ok(None) };
        let root = root.parse::<Digest>()?;
        if !self.fetch_image(&name, root).await {
            return Err(BuildError::invalid(format!("cannot fetch {} from any node: deploy again", name.familiar())));
        }

        let store = self.store.clone();
        let platform = platform.clone();
        Ok(Some(blocking("reading an image", move || Ok(store.image_for(&name, &root, &platform)?)).await?))
    }

    /// Copies the image `root` from other nodes if necessary, and returns whether this node has it.
    async fn fetch_image(&self, name: &Reference, root: Digest) -> bool {
        let sources = &self.node.image_sources;
        let fetched = sources.complete(&self.store, name, root, &sources.peers().all()).await;
        fetched
            .inspect_err(|error| tracing::warn!(%name, %error, "failed to copy an image for a build"))
            .unwrap_or(false)
    }

    /// Adds the choices of a stack to the error for a platform that this node cannot execute.
    pub(super) fn with_cluster_advice(&self, mut error: BuildError) -> BuildError {
        if self.start.release.is_some() {
            error.message.push_str(
                ". An admin's build also uses a running manager of that platform (`orca node promote NODE`). To keep \
                 the service off such nodes instead, set build.platforms",
            );
        }
        error
    }
}
