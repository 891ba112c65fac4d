//! Separates the `pre-` hooks from the rest of an upgrade, because `depends_on` holds back only new tasks.

use api::control::ApplyStackRequest;
use model::{Service, ServiceSpec, Stack};

use crate::error::Result;

/// Returns the part of `whole` that deploys only the services `hooks`, with their secrets and configs. It lists
/// the `deployed` services that wait for the whole request.
pub fn hooks_request(whole: &ApplyStackRequest, hooks: &[String], deployed: &[Service]) -> Result<ApplyStackRequest> {
    let mut request = whole.clone();
    let mut stack = Stack::try_from(request.stack.take().unwrap_or_default())?;
    let is_hook = |key: &str| hooks.iter().any(|hook| hook == key);

    let changes_later = |key: &str| whole.remove_orphans || stack.services.iter().any(|spec| spec.key() == key);
    let keys = deployed.iter().map(|service| service.spec.key());
    request.deferred = keys.filter(|key| !is_hook(key) && changes_later(key)).map(str::to_owned).collect();
    request.remove_orphans = false;

    stack.services.retain(|spec| is_hook(spec.key()));
    let specs = &stack.services;
    stack.secrets.retain(|it| specs.iter().flat_map(ServiceSpec::secret_files).any(|file| file.secret == it.name));
    stack.configs.retain(|it| specs.iter().flat_map(ServiceSpec::config_files).any(|file| file.config == it.name));

    request.stack = Some(stack.into());
    Ok(request)
}
