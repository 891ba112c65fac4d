//! `orca compose publish`: pushes the application's files to a registry as an OCI artifact, for use with `-f oci://…`.

use ::registry::{CopyEndpoint, Registries, RemoteRef};
use clap::Args;
use compose::project::LoadedProject;
use compose::publish::{Bundle, compose_file, push_artifact, put_index, require_image_names, sensitive_data};
use compose::{DryRunStep, digests};
use oci::Reference;
use oci::manifest::Descriptor;

use super::interrupt::INTERRUPTED;
use super::project::{LoadMode, ProjectArgs};
use super::{config, consent, push};
use crate::client::DaemonTarget;
use crate::error::{Error, Result};
use crate::output::{dry_run, prompt};
use crate::registry;

/// Arguments of `orca compose publish`.
#[derive(Debug, Args)]
pub struct PublishArgs {
    /// Also publish the service images, with all of their platforms
    #[arg(long)]
    app: bool,
    /// OCI artifact specification version: 1.1, or 1.0 for older registries (default: detected automatically)
    #[arg(long, value_name = "VERSION", value_parser = ["1.0", "1.1"])]
    oci_version: Option<String>,
    /// Look up each image's digest and add it to the name
    #[arg(long)]
    resolve_image_digests: bool,
    /// Include environment variables and env files in the published artifact
    #[arg(long)]
    with_env: bool,
    /// Answer yes to every question
    #[arg(short, long)]
    yes: bool,
    /// Repository to publish to, as REPOSITORY[:TAG]
    repository: String,
}

/// Publishes the application.
pub async fn publish(host: &DaemonTarget, project: &ProjectArgs, args: PublishArgs) -> Result<()> {
    let reference: Reference =
        args.repository.parse().map_err(|error| Error::Registry(format!("{}: {error}", args.repository)))?;
    consent::assume_yes(args.yes);
    let mut loaded = project.load_with(LoadMode { all_profiles: true, ..LoadMode::default() })?;
    let bundle = Bundle::collect(&loaded)?;
    require_image_names(&loaded)?;
    if !confirm_sensitive_data(&loaded, &bundle, &args)? {
        return Err(Error::Declined("publishing has been cancelled".into()).with_exit_code(INTERRUPTED));
    }

    push::push_built_images(host, &loaded).await?;
    let mut parts = bundle.parts(args.with_env)?;
    if args.resolve_image_digests {
        config::pin_images(host, &mut loaded.project).await?;
        let text = compose_spec::yaml(&digests::lock_file(&loaded.project));
        parts.push(compose_file("image-digests.yaml", text));
    }

    if host.dry_run {
        dry_run::print([DryRunStep::new("Application", args.repository, "Published")]);
        return Ok(());
    }

    eprintln!(" {} publishing", args.repository);
    let credentials = registry::lookup_credentials(&reference)?;
    let registries = registry::direct_client(Vec::new());
    let to = RemoteRef { reference, credentials };
    // Copy the images first, so that a published application never refers to missing images.
    let images = if args.app { copy_images(&registries, &loaded, &to).await? } else { Vec::new() };
    let pushed = push_artifact(&registries, &to, &parts, args.oci_version.as_deref()).await?;
    if args.app {
        put_index(&registries, &images, &to, &pushed).await?;
    }

    eprintln!(" {} published", args.repository);
    crate::output::format::write(&format!("{}@{}\n", to.reference.with_default_tag().familiar(), pushed.digest))
}

/// Copies the services' images into the application's repository.
async fn copy_images(registries: &Registries, loaded: &LoadedProject, to: &RemoteRef) -> Result<Vec<Descriptor>> {
    let mut manifests = Vec::new();
    for image in loaded.project.images() {
        let reference: Reference = image.parse().map_err(|error| Error::Registry(format!("{image}: {error}")))?;
        let credentials = registry::lookup_credentials(&reference)?;
        eprintln!(" {image} copying");
        let from = CopyEndpoint::Registry(RemoteRef { reference, credentials });
        manifests.push(registries.copy(&from, &CopyEndpoint::Repository(to.clone()), None).await?);
    }
    manifests.sort_by_key(|manifest| manifest.digest);
    manifests.dedup_by_key(|manifest| manifest.digest);
    Ok(manifests)
}

/// Asks the user to confirm publishing variables, bind mount paths and suspected secrets. Returns `false` if the user
/// declines.
fn confirm_sensitive_data(loaded: &LoadedProject, bundle: &Bundle, args: &PublishArgs) -> Result<bool> {
    for (what, lines) in sensitive_data(loaded, bundle, args.with_env)? {
        eprintln!("WARNING: this publishes {what}:\n{}", lines.join("\n"));
        if !args.yes && !prompt::confirm("Publish them?")? {
            return Ok(false);
        }
    }
    Ok(true)
}
