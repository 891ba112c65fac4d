//! Exports the result of a build as an image, an archive or files.

use std::io::Write;
use std::sync::Arc;

use agent::Node;
use agent::images::is_cluster_image;
use agent::offload::blocking;
use api::image as wire;
use image::Store;
use model::event::EventType;
use oci::manifest::{AnnotationLevel, Annotations, ImageConfig, Platform};
use oci::{Digest, Reference};
use tokio::sync::mpsc;
use tonic::Status;
use wire::build_output::Output;

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::state::StageState;

/// Validates the settings of the output, so that a mistake is reported before any step runs.
pub(super) fn check(start: &wire::BuildStart, names: &[Reference]) -> Result<()> {
    Annotations::parse(&start.annotations)?;
    match names.iter().find(|name| start.push_by_digest && (name.tag().is_some() || is_cluster_image(name))) {
        Some(name) => Err(BuildError::invalid(format!(
            "cannot push {name} by digest: name a repository outside registry.orca, without a tag"
        ))),
        None => Ok(()),
    }
}

impl Builder {
    /// Exports the target stage of each platform.
    pub(super) async fn export(self: &Arc<Builder>, targets: &[Arc<StageState>], names: Vec<Reference>) -> Result<()> {
        let mut targets = targets.to_vec();
        // Put the node's own platform first, because the local tag refers to the first image.
        targets.sort_by_key(|target| !Platform::host().can_run(&target.config.platform()));
        let names: Vec<Reference> = names.into_iter().map(Reference::with_default_tag).collect();
        let title = match self.start.export() {
            wire::BuildExport::None => return self.client.send(Output::Done(wire::BuildDone::default())).await,
            wire::BuildExport::Files => "exporting to client",
            wire::BuildExport::Image => "exporting to image",
            wire::BuildExport::Archive => "exporting to an archive",
        };

        self.warn_about_annotations(targets.len(), &names).await?;
        let step = self.client.start_step(title.to_owned()).await?;
        let exported = match self.start.export() {
            wire::BuildExport::Image => self.export_image(step, &targets, &names).await,
            wire::BuildExport::Archive => self.export_archive(&targets, names).await,
            _ => self.export_files(&targets).await,
        };

        let error = exported.as_ref().err().map(|failure| failure.message.clone());
        self.client.finish_step(step, false, error).await?;
        self.client.send(Output::Done(exported?)).await
    }

    /// Warns if the output has no place for some annotations.
    async fn warn_about_annotations(&self, platforms: usize, names: &[Reference]) -> Result<()> {
        let annotations = Annotations::parse(&self.start.annotations)?;
        let is_stored_only = !self.start.push || names.iter().any(is_cluster_image);
        let text = if self.start.export() == wire::BuildExport::Image && is_stored_only && !annotations.is_empty() {
            "nodes do not store annotations: use --push with an external registry, or -o type=oci"
        } else if platforms == 1 && annotations.has(AnnotationLevel::Index) {
            "index annotations are ignored: an image for one platform has no index"
        } else {
            return Ok(());
        };
        self.client.send(Output::Warning(format!("[Warning] {text}"))).await
    }

    pub(super) fn final_config(&self, target: &StageState) -> ImageConfig {
        let mut config = target.config.clone();
        config.config.labels.extend(self.start.labels.clone());
        config.created = Some(model::rfc3339::format_utc(target.created, 0));
        config
    }

    async fn export_image(
        &self,
        step: u32,
        targets: &[Arc<StageState>],
        names: &[Reference],
    ) -> Result<wire::BuildDone> {
        let Some((own, others)) = targets.split_first() else { return Ok(wire::BuildDone::default()) };
        let local = if self.start.push_by_digest { Vec::new() } else { self.local_names(names).await? };
        let (id, digest) = self.store_image(own, local.clone()).await?;
        let show = |name: &Reference| if self.start.push_by_digest { name.name() } else { name.to_string() };
        let shown: Vec<String> = names.iter().map(show).collect();
        let familiar = shown.first().cloned().unwrap_or_else(|| id.to_string());
        self.node.events.record(EventType::Image, "build", id.to_string(), &[("name", familiar)]);

        let mut digest = digest.to_string();
        if self.start.push {
            digest = self.push_images(step, id, others, names, &local).await?.unwrap_or(digest);
        } else if !others.is_empty() {
            let others: Vec<String> = others.iter().map(|other| other.config.platform().to_string()).collect();
            let text = format!(
                "[Warning] the node stores only the image for {}; the image for {} is only in the build cache: use --push or -o type=oci to export all platforms",
                own.config.platform(),
                others.join(", ")
            );
            self.client.send(Output::Warning(text)).await?;
        }

        Ok(wire::BuildDone {
            id: Some(id.to_string()),
            digest: Some(digest),
            names: shown,
            ..wire::BuildDone::default()
        })
    }

    /// Stores a target stage as a local image. Returns the image ID and the manifest digest.
    async fn store_image(&self, target: &StageState, names: Vec<Reference>) -> Result<(Digest, Digest)> {
        let store = self.store.clone();
        let layers = target.layers.clone();
        let config = self.final_config(target);
        let now = agent::clock::wall().0.div_euclid(1_000_000_000);
        let writer = self.service.access().writer();

        let is_of_project = self.start.labels.contains_key(model::compose_label::PROJECT);
        let origin = if is_of_project { image::catalog::Origin::Project } else { image::catalog::Origin::User };
        let finish = move || Ok(store.finish_build(origin, writer, &config, &layers, &names, now)?);
        Ok(blocking("creating an image", finish).await?)
    }

    /// Pushes the image `id` under each name, together with the images for other platforms. Returns the digest in the
    /// registry. Only the names in `local` are tags on the node.
    async fn push_images(
        &self,
        step: u32,
        id: Digest,
        others: &[Arc<StageState>],
        names: &[Reference],
        local: &[Reference],
    ) -> Result<Option<String>> {
        if names.is_empty() {
            return Err(BuildError::invalid("a tag is needed to push the image: use --tag"));
        }

        let mut images = vec![id.to_string()];
        let mut temporary = TemporaryImages { node: self.node.clone(), ids: Vec::new() };
        for other in others {
            let image_id = Store::assemble(&self.final_config(other), &other.layers)?.id;
            if self.store.summary(&image_id.to_string()).is_err() {
                temporary.ids.push(image_id);
            }
            images.push(self.store_image(other, Vec::new()).await?.0.to_string());
        }

        let mut digest = None;
        for name in names {
            let sources = if others.is_empty() && local.contains(name) { Vec::new() } else { images.clone() };
            digest = self.push(step, &name.to_string(), sources).await?;
        }

        blocking("removing images", move || {
            drop(temporary);
            Ok(())
        })
        .await?;
        Ok(digest)
    }

    /// Sends the images to the client as an archive, without storing them on the node.
    async fn export_archive(&self, targets: &[Arc<StageState>], names: Vec<Reference>) -> Result<wire::BuildDone> {
        let mut images = Vec::new();
        for target in targets {
            let image = Store::assemble(&self.final_config(target), &target.layers)?;
            self.hold_image(image.clone());
            images.push(image);
        }

        let id = images.first().map(|image| image.id.to_string());
        let shown = names.iter().map(ToString::to_string).collect();
        let store = self.store.clone();
        let sender = self.client.sender();
        let annotations = Annotations::parse(&self.start.annotations)?;
        let saved = blocking("writing an archive", move || {
            let writer = export_writer(sender);
            Ok(store.save_built(&images, &names, &annotations, writer)?)
        });
        let digest = Some(saved.await?.to_string());
        Ok(wire::BuildDone { id, digest, names: shown, ..wire::BuildDone::default() })
    }

    /// Sends the root filesystem to the client. With several platforms, each goes in a directory named after it.
    async fn export_files(&self, targets: &[Arc<StageState>]) -> Result<wire::BuildDone> {
        let is_split = self.start.platform_split.unwrap_or(targets.len() > 1);
        let mut trees = Vec::new();
        for target in targets {
            let platform = target.config.platform().normalize().to_string().replace('/', "_");
            trees.push((if is_split { platform } else { String::new() }, self.tree(target).await?));
        }

        let sender = self.client.sender();
        let newest = self.start.source_date_epoch;
        let packed = blocking("packing files", move || {
            let mut writer = export_writer(sender);
            crate::layer::pack_trees(&trees, newest, &mut writer)?;
            writer.flush().map_err(agent::Error::io("send", "the image's files"))
        });

        packed.await?;
        Ok(wire::BuildDone::default())
    }
}

/// Images that are removed from the node when this value is dropped.
struct TemporaryImages {
    node: Arc<Node>,
    ids: Vec<Digest>,
}

impl Drop for TemporaryImages {
    fn drop(&mut self) {
        for id in &self.ids {
            // Another user may have named the image during the push.
            let details = self.node.images.summary(&id.to_string());
            if details.is_ok_and(|image| !image.repo_tags.is_empty() || !image.repo_digests.is_empty()) {
                continue;
            }

            let removed = self.node.images.remove(&id.to_string(), false, || self.node.containers.image_users());
            if let Err(error) = removed {
                tracing::warn!(image = %id, %error, "failed to remove a temporary image after pushing it");
            }
        }
    }
}

/// Returns a writer that sends its data to the client as export messages.
fn export_writer(sender: mpsc::Sender<std::result::Result<wire::BuildOutput, Status>>) -> impl Write {
    api::chunks::writer(sender, |chunk| Ok(wire::BuildOutput { output: Some(Output::Export(chunk)) }))
}
