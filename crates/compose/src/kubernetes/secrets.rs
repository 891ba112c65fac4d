//! Protects stored secrets from the random values that `helm template` generates on every run.

use std::collections::BTreeSet;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, PlanAction, PlanKind, PlanRequest};
use kube::{Conversion, Origin};

use crate::error::{Error, Result};
use crate::session::Session;

/// What happens to a secret whose value differs from the stored one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnChange {
    /// The deployment fails if Helm rendered the Secret. Other secrets are replaced.
    Check,
    Keep,
    Replace,
}

/// The user's choices for changed secrets.
#[derive(Debug)]
pub struct SecretPolicy<'a> {
    pub on_change: OnChange,
    /// The Secrets (`NAME`) and single values (`NAME.KEY`) that are replaced in any case.
    pub replaced: &'a [String],
}

impl SecretPolicy<'_> {
    /// Removes the secrets to keep from `request`, so that its services use the stored ones.
    ///
    /// # Errors
    /// Returns [`Error::ChangedSecrets`] if the user must decide.
    pub async fn apply(
        &self,
        session: &Session,
        conversion: &Conversion,
        request: &mut ApplyStackRequest,
    ) -> Result<()> {
        let origins = conversion.origins.iter();
        let mut protected = Vec::from_iter(origins.filter_map(|(path, it)| Some((path.strip_prefix("secrets.")?, it))));
        let is_known = |name: &str| protected.iter().any(|(key, origin)| selects(name, key, origin));
        if let Some(name) = self.replaced.iter().find(|name| !is_known(name)) {
            return Err(Error::NotFound { kind: "Secret in use by the manifests", name: name.clone() });
        }

        protected.retain(|(key, origin)| self.protects(key, origin));
        if protected.is_empty() {
            return Ok(());
        }

        let changed = changed_secrets(session, request.clone()).await?;
        let Some(stack) = &mut request.stack else { return Ok(()) };
        let mut refused = Vec::new();
        for (key, origin) in protected {
            let name = format!("{}_{key}", stack.name);
            match self.on_change {
                _ if !changed.contains(&name) => {}
                OnChange::Keep => {
                    session.reporter().warn(&format!("{origin}: {key} has changed, and keeps its stored value"));
                    stack.secrets.retain(|secret| secret.name != name);
                }
                _ => refused.push(format!("{origin}: {key}")),
            }
        }
        if refused.is_empty() { Ok(()) } else { Err(Error::ChangedSecrets(refused)) }
    }

    fn protects(&self, key: &str, origin: &Origin) -> bool {
        match self.on_change {
            _ if self.replaced.iter().any(|name| selects(name, key, origin)) => false,
            OnChange::Check => origin.is_from_helm,
            OnChange::Keep => true,
            OnChange::Replace => false,
        }
    }
}

fn selects(name: &str, key: &str, origin: &Origin) -> bool {
    name == origin.name || name.eq_ignore_ascii_case(key)
}

/// Returns the names of the secrets that `request` would change. Only the managers can compare their values.
async fn changed_secrets(session: &Session, request: ApplyStackRequest) -> Result<BTreeSet<String>> {
    let request = PlanRequest { change: Some(Change::ApplyStack(request)), save: false };
    let steps = session.control().plan(request).await?.into_inner().steps.into_iter();
    let changed = steps.filter(|step| step.kind() == PlanKind::Secret && step.action() == PlanAction::Updated);
    Ok(changed.map(|step| step.name).collect())
}
