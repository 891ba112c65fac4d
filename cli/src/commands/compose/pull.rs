//! `orca compose pull`, and the implicit pulls of `up`.

use std::collections::{BTreeMap, BTreeSet};

use api::image::{LayerProgress, LayerState, progress};
use clap::{Args, ValueEnum};
use compose::project::LoadedProject;
use compose::pull::{
    ImageOptions, PullPolicy, RequiredImage, builders, explicit_pull_policy, filter_due, plan, required_images,
};
use compose::{DryRunStep, StepStatus};
use compose_spec::Service;
use futures::stream::{FuturesUnordered, StreamExt};
use tokio::sync::mpsc;

use super::project::{LoadMode, ProjectArgs};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result, combine_errors};
use crate::output::progress::Progress;
use crate::output::{dry_run, human, options};
use crate::registry;

/// The number of progress events that can be queued for display.
const QUEUE_CAPACITY: usize = 64;

/// Arguments of `orca compose pull`.
#[derive(Debug, Args)]
pub struct PullArgs {
    /// Skip services that have a build section
    #[arg(long)]
    ignore_buildable: bool,
    /// Pull what is available, and only warn about images that fail
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull the images of dependencies
    #[arg(long)]
    include_deps: bool,
    /// Apply a pull policy: missing (only images that the node doesn't have) or always
    #[arg(long, value_name = "POLICY", value_parser = ["missing", "always"])]
    policy: Option<String>,
    /// Hide the progress of pulls
    #[arg(short, long)]
    quiet: bool,
    /// Services to pull (default: all)
    services: Vec<String>,
}

/// The values of the `--pull` flag of `up`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum PullFlag {
    /// Always pull the image
    Always,
    /// Pull the image only if the node doesn't have it
    #[value(alias = "if_not_present")]
    Missing,
    /// Never pull the image
    Never,
    /// Build the image instead of pulling it
    Build,
    /// Use each service's pull_policy
    #[default]
    Policy,
}

impl PullFlag {
    /// Returns the `pull_policy` that the flag sets for all services.
    pub fn policy(self) -> Option<&'static str> {
        match self {
            Self::Always => Some("always"),
            Self::Missing => Some("missing"),
            Self::Never => Some("never"),
            Self::Build => Some("build"),
            Self::Policy => None,
        }
    }
}

/// Pulls the images that `up` requires for these services. A failure is ignored if one of them can build the image.
pub async fn ensure_images(
    client: &Client,
    loaded: &LoadedProject,
    keys: &BTreeSet<&str>,
    pull: ImageOptions,
) -> Result<()> {
    let due = plan(client, loaded, keys, pull).await?;
    let mut failures = pull_all(client, due, Progress::new(), !pull.quiet_pull).await;
    failures.retain(|(need, _)| builders(loaded, keys, &need.image).next().is_none());
    fail_if_any(loaded, failures)
}

fn fail_if_any(loaded: &LoadedProject, failures: Vec<(RequiredImage, Error)>) -> Result<()> {
    let describe = |(need, error): (RequiredImage, Error)| {
        let (at, path) = loaded.project.locate(&need.service, &["image", "volumes"], &need.image);
        match error {
            Error::Pull(message) => format!("{at}{path}: {message}"),
            error => format!("{at}{path}: cannot pull {}: {error}", need.image),
        }
    };
    let messages: Vec<String> = failures.into_iter().map(describe).collect();
    combine_errors(messages)
}

/// Runs `orca compose pull`.
pub async fn pull(host: &DaemonTarget, project: &ProjectArgs, args: PullArgs) -> Result<()> {
    let mode = LoadMode {
        services: args.services.clone(),
        no_deps: !args.include_deps,
        no_env_resolution: true,
        ..LoadMode::default()
    };

    let loaded = project.load_with(mode)?;
    let wanted = |service: &Service<'_>| !args.ignore_buildable || service.node.get("build").is_none();
    let keys: BTreeSet<&str> = loaded.project.services().filter(wanted).map(|service| service.name).collect();
    let client = Client::connect_or_start(host).await?;
    let policy = |service: &Service<'_>| explicit_pull_policy(args.policy.as_deref(), service);
    let due =
        filter_due(&client, required_images(&loaded, &keys, |service| (policy(service), policy(service)))).await?;

    if host.dry_run {
        let images: BTreeSet<String> = due.into_iter().map(|need| need.image).collect();
        dry_run::print(images.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
        return Ok(());
    }

    let mut display = Progress::unless_quiet(args.quiet);
    for service in loaded.project.services() {
        let reason = match service.image() {
            None => "Skipped No image to be pulled",
            Some(image) if due.iter().any(|need| need.image == image) => continue,
            Some(_) if policy(&service) == PullPolicy::Never => "Skipped",
            Some(_) if !keys.contains(service.name) => "Skipped Image can be built",
            Some(_) => "Skipped Image is already present locally",
        };
        display.set(&service.image().map_or_else(|| service.name.to_owned(), line_id), reason, StepStatus::Done);
    }

    let failures = pull_all(&client, due, display, true).await;
    let buildable = failures.iter().flat_map(|(need, _)| builders(&loaded, &keys, &need.image));
    let buildable: Vec<&str> = buildable.map(|service| service.name).collect();
    if !buildable.is_empty() {
        let services = buildable.join(" ");
        options::warn(&format!(
            "Some service image(s) must be built from source by running:\n    orca compose build {services}"
        ));
    }

    match fail_if_any(&loaded, failures) {
        Err(error) if args.ignore_pull_failures => options::warn(&error.to_string()),
        result => result?,
    }
    Ok(())
}

/// Returns the name of an image's progress line.
fn line_id(image: &str) -> String {
    format!("Image {image}")
}

/// Pulls images concurrently, and returns those that failed.
async fn pull_all(
    client: &Client,
    due: Vec<RequiredImage>,
    mut display: Progress,
    shows_layers: bool,
) -> Vec<(RequiredImage, Error)> {
    let mut downloads = Downloads::default();
    let (progress_tx, mut progress_rx) = mpsc::channel::<(String, LayerProgress)>(QUEUE_CAPACITY);
    let mut waiting = due.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    let start_pull = |need: RequiredImage| pull_image(client.clone(), need, progress_tx.clone());

    for need in waiting.by_ref().take(options::max_parallel()) {
        display.set(&line_id(&need.image), "Pulling", StepStatus::Working);
        running.push(start_pull(need));
    }

    while !running.is_empty() {
        tokio::select! {
            Some((line, layer)) = progress_rx.recv() => if shows_layers {
                downloads.show(&mut display, &line, layer);
            },
            Some((need, result)) = running.next() => {
                // Queued events must not replace the result.
                while shows_layers && let Ok((line, layer)) = progress_rx.try_recv() {
                    downloads.show(&mut display, &line, layer);
                }

                match result.is_ok() {
                    true => display.set(&line_id(&need.image), "Pulled", StepStatus::Done),
                    false => display.set(&line_id(&need.image), "Error", StepStatus::Failed),
                }
                failures.extend(result.err().map(|error| (need, error)));
                if let Some(need) = waiting.next() {
                    display.set(&line_id(&need.image), "Pulling", StepStatus::Working);
                    running.push(start_pull(need));
                }
            }
        }
    }
    failures
}

async fn pull_image(
    client: Client,
    need: RequiredImage,
    progress_tx: mpsc::Sender<(String, LayerProgress)>,
) -> (RequiredImage, Result<()>) {
    let line = line_id(&need.image);
    let result = async {
        let request = registry::pull_request(&need.image, need.platform.clone(), api::image::PullOrigin::Project)?;
        let mut stream = client::images::pull(&client, request).await.map_err(pull_error)?;
        while let Some(progress) = stream.message().await.map_err(pull_error)? {
            let Some(progress::Event::Layer(layer)) = progress.event else { continue };
            // The receiver outlives this task, so sending cannot fail.
            let _ = progress_tx.send((line.clone(), layer)).await;
        }
        Ok(())
    };

    let result = result.await;
    (need, result)
}

fn pull_error(status: tonic::Status) -> Error {
    if api::failed_pull::is_marked(&status) { Error::Pull(api::client::status_message(&status)) } else { status.into() }
}

/// The downloaded and total bytes of each layer, by the image's progress line and the layer's digest.
#[derive(Default)]
struct Downloads(BTreeMap<String, BTreeMap<String, (u64, u64)>>);

impl Downloads {
    /// Shows the event of a layer on the line of its image.
    fn show(&mut self, display: &mut Progress, line: &str, layer: LayerProgress) {
        let current = match layer.state() {
            LayerState::Waiting | LayerState::Downloading => layer.current,
            LayerState::Downloaded => layer.total,
            LayerState::Retrying => {
                let why = layer.detail.unwrap_or_default();
                return display.set(line, &format!("Retrying: {why}"), StepStatus::Working);
            }
            _ => return,
        };

        let layers = self.0.entry(line.to_owned()).or_default();
        layers.insert(layer.digest, (current, layer.total));
        let current = layers.values().map(|(current, _)| *current).fold(0, u64::saturating_add);
        let total = layers.values().map(|(_, total)| *total).fold(0, u64::saturating_add);
        display.set_transient(line, &format!("Pulling {} / {}", human::size(current), human::size(total)));
    }
}
