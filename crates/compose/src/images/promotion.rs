//! Gives a stack the images that a release of another stack has tested, for `stack deploy --images-from`.

use client::groups;
use compose_spec::BuildConfig;
use model::{GROUP_MEMBER_LABEL, MountSource, Release, ReleaseSource, ServiceSpec};
use oci::Reference;

use crate::error::{Error, Result};
use crate::session::Session;
use crate::stack_build::{BuiltImages, Target, is_same_image};

/// The release whose images are promoted.
pub struct Promotion {
    /// Such as `release 7 of stack shop-staging`.
    name: String,
    source: Option<ReleaseSource>,
    /// Its specs, [split](groups::split).
    tested: Vec<ServiceSpec>,
}

/// Returns the key of the container that a split spec describes.
fn container_key(spec: &ServiceSpec) -> &str {
    spec.labels.get(GROUP_MEMBER_LABEL).map_or(spec.key(), String::as_str)
}

impl Promotion {
    pub fn new(release: &Release) -> Self {
        Self {
            name: format!("release {} of stack {}", release.number, release.stack),
            source: release.source.clone(),
            tested: release.services.iter().flat_map(groups::split).collect(),
        }
    }

    /// Returns the commit of the new release, whose files come from the `checkout`.
    ///
    /// # Errors
    /// Fails if the images come from another commit. The files could then need code that the images lack.
    pub fn source(&self, checkout: Option<ReleaseSource>) -> Result<Option<ReleaseSource>> {
        let Some((tested, own)) = self.source.as_ref().zip(checkout.as_ref()) else { return Ok(self.source.clone()) };
        if tested.commit != own.commit {
            return Err(Error::Compose(format!(
                "{} has commit {}, but your files are at {}: run `git checkout {}`, or name another release",
                self.name,
                tested.short(),
                own.short(),
                tested.commit
            )));
        }
        Ok(Some(ReleaseSource { is_dirty: tested.is_dirty || own.is_dirty, ..tested.clone() }))
    }

    fn namesake(&self, key: &str) -> Option<&ServiceSpec> {
        self.tested.iter().find(|spec| container_key(spec) == key)
    }

    /// Returns the container of the release that ran the image of `target`. A preview lacks scheduled jobs, so an image
    /// with the same build stands in for theirs.
    fn tested_build(&self, target: &Target, all: &[Target], services: &[ServiceSpec]) -> Result<&ServiceSpec> {
        let steps = |it: &Target| BuildConfig { image: String::new(), tags: Vec::new(), ..it.config.clone() };
        let twins = all.iter().filter(|other| steps(other) == steps(target));
        let users =
            |it: &Target| Vec::from_iter(services.iter().filter(|spec| it.names.contains(&spec.container.image)));

        let mut candidates = users(target).into_iter().chain(twins.flat_map(users));
        candidates.find_map(|spec| self.namesake(container_key(spec))).ok_or_else(|| {
            let service = &target.service;
            Error::Compose(format!(
                "{} has no service {service}, so its image is untested: deploy it there first",
                self.name
            ))
        })
    }

    /// Pins the images of `services`, which are split. `targets` are the images that the file could build. They are
    /// stored under this stack's names, so that a later deployment finds them. Returns those, and the services that the
    /// release says nothing about.
    ///
    /// # Errors
    /// Fails if the release lacks a built image, or has another tag than the file for one that is not built.
    pub async fn pin<'a>(
        &self,
        session: &Session,
        targets: Vec<Target>,
        services: &'a mut [ServiceSpec],
    ) -> Result<(BuiltImages, Vec<&'a mut ServiceSpec>)> {
        let mut images = Vec::new();
        for target in &targets {
            let tested = self.tested_build(target, &targets, services)?;
            images.push((self.pinned(tested)?, tested));
        }

        let mut built = BuiltImages::default();
        let mut of_registry = Vec::new();
        for (target, (image, tested)) in targets.into_iter().zip(images) {
            // The managers may not have an image that the file's registry serves.
            if target.names.own.parse::<Reference>().is_ok_and(|own| own.name() == image.name()) {
                of_registry.push((target.names, tested));
            } else {
                built.add(session, target, Vec::from_iter(image.digest().map(ToString::to_string))).await?;
            }
        }
        built.check_permitted()?;

        let mut others = Vec::new();
        for spec in services {
            let written = spec.container.image.clone();
            built.pin(spec);
            of_registry.iter().for_each(|(names, tested)| names.set_mounts(spec, &tested.container.image));
            let namesake = self.namesake(container_key(spec));
            namesake.into_iter().for_each(|tested| pin_mounts(spec, tested));

            let by_name = of_registry.iter().find(|(names, _)| names.contains(&written)).map(|(_, tested)| *tested);
            match (by_name, namesake) {
                _ if spec.container.image != written => {}
                (Some(tested), _) => copy_image(spec, tested),
                (None, Some(tested)) => self.pin_unbuilt(spec, tested)?,
                (None, None) => others.push(spec),
            }
        }
        Ok((built, others))
    }

    fn pinned(&self, tested: &ServiceSpec) -> Result<Reference> {
        let image = &tested.container.image;
        image.parse::<Reference>().ok().filter(|name| name.digest().is_some()).ok_or_else(|| {
            Error::Compose(format!(
                "{} has no digest for {image}: deploy it there with `--resolve-image always`",
                self.name
            ))
        })
    }

    fn pin_unbuilt(&self, spec: &mut ServiceSpec, tested: &ServiceSpec) -> Result<()> {
        self.pinned(tested)?;
        let written = &spec.container.image;
        if *written != tested.container.image && !is_same_image(written, tested.image_tag()) {
            return Err(Error::Compose(format!(
                "service {} has the image {written}, but {} ran {}: name the same image in both",
                container_key(spec),
                self.name,
                tested.image_tag()
            )));
        }
        copy_image(spec, tested);
        Ok(())
    }
}

fn copy_image(spec: &mut ServiceSpec, tested: &ServiceSpec) {
    spec.container.image.clone_from(&tested.container.image);
    spec.placement.platforms.clone_from(&tested.placement.platforms);
}

/// Gives each image mount the digest that its tag had in the `tested` container.
fn pin_mounts(spec: &mut ServiceSpec, tested: &ServiceSpec) {
    for mount in &mut spec.container.mounts {
        let MountSource::Image { image, .. } = &mut mount.source else { continue };
        let is_same = |it: &&str| it.split_once('@').is_some_and(|(tag, _)| is_same_image(tag, image));
        if let Some(pinned) = tested.images().find(is_same) {
            pinned.clone_into(image);
        }
    }
}
