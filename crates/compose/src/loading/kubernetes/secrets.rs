//! Finds the stored Secrets that manifests omit, and protects stored values from the random ones that `helm template`
//! generates on every run.

use std::collections::{BTreeMap, BTreeSet};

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

/// Points each Secret that is not in the manifests at its stored value. That is the secret `NAME.KEY`, or else the one
/// of the first of `stacks` that has it. The managers decide whether the user may use it.
///
/// # Errors
/// Fails for an admin if there is no such value, and names the other stacks that have one.
pub async fn find_stored_secrets(session: &Session, conversion: &mut Conversion, stacks: &[&str]) -> Result<()> {
    let Some(secrets) = conversion.document.get_mut("secrets").and_then(|it| it.as_object_mut()) else {
        return Ok(());
    };
    if !secrets.values().any(|secret| secret["external"] == true) {
        return Ok(());
    }

    let specs = session.control().secrets().await?.into_iter().filter_map(|secret| secret.spec);
    let stored = Stored::from_iter(specs.map(|spec| {
        let owner = spec.stack.or_else(|| spec.labels.get(model::STACK_LABEL).cloned());
        (spec.name, owner)
    }));

    let is_admin = client::is_admin(session.connection()).await;
    let mut problems = Vec::new();
    for (key, secret) in secrets.iter_mut().filter(|(_, secret)| secret["external"] == true) {
        match stored_name(secret["name"].as_str().unwrap_or_default(), stacks, &stored) {
            Ok(name) => secret["name"] = name.into(),
            // A deployer cannot always list the secrets that are shared with it, so the managers decide.
            Err(_) if !is_admin => {}
            Err(problem) => {
                let origin = conversion.origins.get(&format!("secrets.{key}"));
                problems.push(format!("{}: {problem}", origin.map_or_else(|| key.clone(), ToString::to_string)));
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(Error::Preflight(problems)) }
}

/// The stacks of the stored secrets, by the secrets' names.
type Stored = BTreeMap<String, Option<String>>;

/// Returns the name under which the value `name` is stored, or else what the user can do.
fn stored_name(name: &str, stacks: &[&str], stored: &Stored) -> Result<String, String> {
    if stored.contains_key(name) {
        return Ok(name.to_owned());
    }

    let in_stack = |stack: &str| {
        let full = format!("{stack}_{}", name.to_lowercase());
        // Keys that differ only in case are numbered, and nothing records which is which.
        let is_unique = !stored.contains_key(&format!("{full}-2"));
        (is_unique && stored.get(&full)?.as_deref() == Some(stack)).then_some(full)
    };
    if let Some(found) = stacks.iter().copied().find_map(in_stack) {
        return Ok(found);
    }

    let owners = BTreeSet::from_iter(stored.values().flatten().map(String::as_str));
    let owners = owners.into_iter().filter(|stack| in_stack(stack).is_some());
    let flags = String::from_iter(owners.map(|stack| format!("add --secrets-from {stack}, ")));
    Err(format!(
        "the secret {name} is not in the manifests: {flags}add its Secret with -f, or run \
         `orca secret create {name} FILE`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_of_another_stack_is_used_only_on_request() {
        let mut stored = Stored::from([("storage_db.password".to_owned(), Some("storage".to_owned()))]);
        assert!(stored_name("db.password", &["shop"], &stored).unwrap_err().contains("--secrets-from storage"));
        assert_eq!(stored_name("db.PASSWORD", &["shop", "storage"], &stored).unwrap(), "storage_db.password");

        stored.insert("shop_db.password".into(), Some("other".into()));
        assert_eq!(stored_name("db.password", &["shop", "storage"], &stored).unwrap(), "storage_db.password");
        stored.insert("shop_db.password".into(), Some("shop".into()));
        assert_eq!(stored_name("db.password", &["shop", "storage"], &stored).unwrap(), "shop_db.password");
        stored.insert("db.password".into(), None);
        assert_eq!(stored_name("db.password", &["shop"], &stored).unwrap(), "db.password");
    }
}
