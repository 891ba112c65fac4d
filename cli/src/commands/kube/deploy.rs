//! `orca kube deploy` and `orca kube plan`.

use std::path::PathBuf;

use api::control::ApplyStackRequest;
use client::releases::{self, Baseline};
use compose::kubernetes::{self, OnChange, SecretPolicy};
use compose::project::LoadedProject;
use compose::routes::locate_rejection;
use compose::stack_build::BuiltImages;
use compose::withheld::Purpose;
use kube::{Conversion, Release};

use super::manifests::{ManifestArgs, relocate};
use crate::client::{Client, DaemonTarget, services};
use crate::commands::plan::{EXIT_CHANGES, show_for_stack};
use crate::commands::service::{self, Operation, WaitFlags};
use crate::commands::stack::{self, ImageOptions};
use crate::error::{Error, Result};
use crate::output::options;
use crate::output::reporter::{self, StderrReporter};
use crate::registry::ResolveImage;

/// Arguments of `orca kube deploy`.
#[derive(Debug, clap::Args)]
pub struct DeployArgs {
    #[command(flatten)]
    release: ReleaseArgs,
    /// Show what would be done without making changes
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub wait: WaitFlags,
}

/// Arguments of `orca kube plan`.
#[derive(Debug, clap::Args)]
pub struct PlanArgs {
    #[command(flatten)]
    release: ReleaseArgs,
    /// Save the plan to a file, for `orca apply`
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Output format: text or json
    #[arg(long, default_value = "text", value_parser = ["text", "json"], hide_possible_values = true)]
    format: String,
}

/// The arguments that describe a release.
#[derive(Debug, clap::Args)]
struct ReleaseArgs {
    #[command(flatten)]
    manifests: ManifestArgs,
    /// Proceed even if a protected path would also be served without its access rules
    #[arg(long)]
    allow_public: bool,
    /// Proceed even if a service would start without the data that it has written
    #[arg(long)]
    allow_storage_change: bool,
    /// Remove the services that the manifests no longer have; volumes always stay
    #[arg(long)]
    prune: bool,
    /// What to do with the stored values of changed Secrets: keep, replace (default: fail if Helm rendered them)
    #[arg(long, value_enum, value_name = "ACTION", hide_possible_values = true)]
    secrets: Option<SecretAction>,
    /// Replace the stored values of this Secret, or only NAME.KEY, regardless of --secrets
    #[arg(long, value_name = "NAME")]
    replace_secret: Vec<String>,
    /// Take the Secrets that are not in the manifests from this stack; can be repeated
    #[arg(long, value_name = "STACK")]
    secrets_from: Vec<String>,
    /// When to look up image digests in the registry: always, changed, never
    #[arg(long, value_enum, default_value_t, value_name = "WHEN", hide_possible_values = true)]
    resolve_image: ResolveImage,
    /// Store your registry credentials with the services, so that their nodes can pull the images
    #[arg(long)]
    with_registry_auth: bool,
    /// Name of the stack
    stack: String,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum SecretAction {
    Keep,
    Replace,
}

/// A release that is ready to be planned or applied.
struct Prepared {
    client: Client,
    /// The release on which the choice of hooks and secrets is based.
    baseline: Baseline,
    is_installed: bool,
    conversion: Conversion,
    loaded: LoadedProject,
    request: ApplyStackRequest,
}

impl ReleaseArgs {
    async fn prepare(&self, host: &DaemonTarget) -> Result<Prepared> {
        let inputs = self.manifests.read()?;
        let mut client = Client::connect_or_start(host).await?;
        let baseline = Baseline::read(&client, &self.stack).await?;
        let is_installed = releases::is_installed(&client, &self.stack).await?;

        let mut conversion =
            self.manifests.convert(&inputs, if is_installed { Release::Upgrade } else { Release::Install })?;
        conversion.pin_jobs();
        let stacks = Vec::from_iter(std::iter::once(&self.stack).chain(&self.secrets_from).map(String::as_str));
        kubernetes::find_stored_secrets(&reporter::session(&client), &mut conversion, &stacks).await?;

        let (loaded, request) = self.request(&mut client, &conversion).await.map_err(|it| relocate(&conversion, it))?;
        Ok(Prepared { client, baseline, is_installed, conversion, loaded, request })
    }

    async fn request(
        &self,
        client: &mut Client,
        conversion: &Conversion,
    ) -> Result<(LoadedProject, ApplyStackRequest)> {
        let loaded = kubernetes::load(&StderrReporter, conversion, &self.stack)?;
        let images = ImageOptions { resolve: self.resolve_image, ..ImageOptions::default() };
        let (mut request, _) = stack::build_request(
            client,
            &loaded,
            &self.stack,
            self.prune,
            images,
            self.with_registry_auth,
            Purpose::Apply,
        )
        .await?;
        request.allow_public = self.allow_public;
        request.allow_storage_change = self.allow_storage_change;

        let on_change = match self.secrets {
            None => OnChange::Check,
            Some(SecretAction::Keep) => OnChange::Keep,
            Some(SecretAction::Replace) => OnChange::Replace,
        };
        let policy = SecretPolicy { on_change, replaced: &self.replace_secret };
        let applied = policy.apply(&reporter::session(client), conversion, &mut request).await;
        applied.map_err(|error| locate_rejection(&loaded.project, error))?;

        let deployed = services::list_all(client, Some(self.stack.clone())).await?;
        let checked = kubernetes::check_upgrade(&reporter::session(client), conversion, &request, &deployed).await;
        checked.map_err(|error| locate_rejection(&loaded.project, error))?;
        Ok((loaded, request))
    }
}

/// Deploys manifests as a stack and waits for it to converge.
pub async fn deploy(host: &DaemonTarget, args: DeployArgs) -> Result<()> {
    let DeployArgs { release, dry_run, wait } = args;
    if dry_run {
        return match plan(host, PlanArgs { release, output: None, format: "text".into() }).await {
            Err(Error::Exit(EXIT_CHANGES)) => Ok(()),
            other => other,
        };
    }

    let Prepared { mut client, baseline, is_installed, conversion, loaded, request } = release.prepare(host).await?;
    let mut planned =
        stack::preflight(&mut client, &loaded, &request, Some(baseline), release.with_registry_auth, &wait)
            .await
            .map_err(|error| relocate(&conversion, error))?;

    if is_installed && !conversion.pre_hooks.is_empty() {
        run_hooks(&mut client, &release.stack, &conversion.pre_hooks, &request, &wait).await.inspect_err(|_| {
            options::warn("the upgrade stopped at its hooks, so the workloads are unchanged; deploy again to continue");
        })?;

        // Their results have been shown.
        let hooks = Vec::from_iter(conversion.pre_hooks.iter().map(|key| format!("{}_{key}", release.stack)));
        planned.reply.services.retain(|service| !hooks.contains(&service.name));
    }
    stack::submit(&mut client, request, planned, BuiltImages::default(), &wait).await
}

/// Deploys only the `hooks` of a request, and waits until they have succeeded.
async fn run_hooks(
    client: &mut Client,
    name: &str,
    hooks: &[String],
    whole: &ApplyStackRequest,
    wait: &WaitFlags,
) -> Result<()> {
    let deployed = services::list_all(client, Some(name.to_owned())).await?;
    let request = kubernetes::hooks_request(whole, hooks, &deployed)?;
    let since = client::services::apply_stack(client, request).await.map_err(service::change_failed)?.version;
    let baseline = Baseline::read(client, name).await?;

    let is_hook = |it: &model::Service| hooks.iter().any(|key| key == it.spec.key());
    // A partial release never succeeds, so the hooks themselves give the verdict.
    let change = service::StackChange { stack: name, release: 0, since, operation: Operation::Update };
    service::wait_for_stack(client, change, &[], is_hook, &wait.attached()).await?;
    Ok(baseline.check(client).await?)
}

/// Prints the changes that a deployment would make. Exits with code 2 if there are any.
pub async fn plan(host: &DaemonTarget, args: PlanArgs) -> Result<()> {
    let Prepared { client, baseline, is_installed, conversion, loaded, request } = args.release.prepare(host).await?;
    if args.output.is_some() && is_installed && !conversion.pre_hooks.is_empty() {
        return Err(Error::Compose(
            "cannot save this plan, because `apply` would change the workloads before their hooks have succeeded: \
             use `kube deploy`, or add `--hooks none`"
                .into(),
        ));
    }

    let volumes = client::volume_sources::CheckedVolumes::record(&client, &request).await?;
    let planned = compose::dry_run::plan(&reporter::session(&client), request, args.output.is_some()).await;
    let planned = planned.map_err(|error| relocate(&conversion, locate_rejection(&loaded.project, error).into()))?;

    baseline.check(&client).await?;
    show_for_stack(&client, &planned, &volumes, args.release.resolve_image, args.output.as_deref(), &args.format).await
}
