//! Turns a project into the stack that [`create`] submits, which includes running its providers.

use compose_spec::Provider;
use model::{Dependency, DependencyCondition, Stack};

use crate::create::{self, CreateOptions, PreparedRequest};
use crate::error::{Error, Result};
use crate::hooks::Hooks;
use crate::project::LoadedProject;
use crate::session::Session;

/// Runs the providers of the selected services, after the containers that they depend on have started, and returns the
/// stack to create. Calls `connect` only for such containers, so that an invalid file is reported without a daemon.
///
/// # Errors
/// Fails if the project is invalid, or if a provider fails or depends on containers despite `no_start`.
pub async fn stack<H: Hooks>(
    loaded: &LoadedProject,
    options: &CreateOptions<'_>,
    dry_run: bool,
    connect: impl AsyncFn() -> Result<H, H::Error>,
) -> Result<Stack, H::Error> {
    let before = async |part: Stack, provider: &Provider| -> Result<(), H::Error> {
        if options.no_start {
            return Err(unstarted_dependencies(provider).into());
        }
        start_provider_deps(&mut connect().await?, loaded, options, part, provider).await
    };
    loaded.stack_with_providers(options.services, options.no_deps, options.scale, dry_run, before).await
}

/// Creates and starts the selected services without attaching to them.
pub async fn start<H: Hooks>(
    hooks: &mut H,
    loaded: &LoadedProject,
    options: &CreateOptions<'_>,
    dry_run: bool,
) -> Result<(), H::Error> {
    let session = hooks.session();
    let before =
        async |part: Stack, provider: &Provider| start_provider_deps(hooks, loaded, options, part, provider).await;
    let stack = loaded.stack_with_providers(options.services, options.no_deps, options.scale, dry_run, before).await?;
    if dry_run {
        return Ok(create::dry_run(&session, loaded, stack, options).await?);
    }

    let deployment = create::create(hooks, loaded, stack, options).await?;
    Ok(deployment.create_and_start(&session, false).await?)
}

/// Returns the request that `up` would send for a project, and the steps that precede it. Makes no changes.
///
/// # Errors
/// Fails if the project has providers or models, or if `up` would reject it.
pub async fn prepare(session: &Session, loaded: &LoadedProject) -> Result<PreparedRequest> {
    let needs_providers = !loaded.providers()?.is_empty() || !compose_spec::models(&loaded.project).is_empty();
    if needs_providers {
        let instead =
            "their results are known only when they run; use `orca up --dry-run` to preview the other changes".into();
        return Err(Error::Unsupported { what: "a plan with providers or models".into(), instead });
    }

    let stack = loaded.stack(&[], false, &[])?;
    create::prepare(session, loaded, stack, &CreateOptions { assume_yes: true, ..CreateOptions::default() }).await
}

/// Returns the error for a provider service that depends on containers. Commands that start no containers cannot run
/// such a provider.
fn unstarted_dependencies(provider: &Provider) -> Error {
    let needs: Vec<&str> = provider.depends_on.iter().map(|(service, _)| service.as_str()).collect();
    Error::Unsupported {
        what: format!(
            "running the provider of service {} without starting the containers that it depends on ({})",
            provider.service,
            needs.join(", ")
        ),
        instead: "use `orca compose up`, which starts them first".into(),
    }
}

/// Starts the containers that a provider depends on, and waits until the provider's `depends_on` conditions are met.
/// `part` is the subset of the project that contains those containers.
async fn start_provider_deps<H: Hooks>(
    hooks: &mut H,
    loaded: &LoadedProject,
    options: &CreateOptions<'_>,
    part: Stack,
    provider: &Provider,
) -> Result<(), H::Error> {
    let services: Vec<String> = provider.depends_on.iter().map(|(service, _)| service.clone()).collect();
    // Do not pass on `--force-recreate`. It is applied later, when the whole project is created.
    let options = CreateOptions {
        services: &services,
        images: options.images,
        no_recreate: options.no_recreate,
        assume_yes: options.assume_yes,
        allow_public: options.allow_public,
        ..CreateOptions::default()
    };

    let mut deployment = create::create(hooks, loaded, part, &options).await?;
    let need = |(service, condition): &(String, DependencyCondition)| (service.clone(), Dependency::new(*condition));
    deployment.await_dependencies(&provider.service, provider.depends_on.iter().map(need).collect());
    Ok(deployment.create_and_start(&hooks.session(), false).await?)
}
