//! Queries for the versions of a secret that a stack uses. After a rollback, the newest is the rejected one.

use std::collections::{BTreeMap, BTreeSet};

use crate::model::{self, Release, Secret, SecretId, Service, ServiceSpec};

use super::State;

/// The change for which versions are chosen.
#[derive(Clone, Copy)]
pub(crate) enum SecretsFor<'a> {
    /// A deployment or an update, which continues from the newest revisions.
    Update,
    /// A rollback to this release. It drops the candidates, and the services that the release lacks.
    Rollback(&'a Release),
}

impl SecretsFor<'_> {
    /// Returns the version of secret `name` that `service` has.
    pub(crate) fn version_of(self, service: &Service, name: &str) -> Option<SecretId> {
        match self {
            Self::Update => version_in(&service.spec, name),
            Self::Rollback(_) => version_in(service.serving_spec(), name),
        }
    }

    /// Returns whether the service keeps replicas running, whose failure would have shown a wrong value.
    pub(crate) fn keeps_replicas(self, service: &Service) -> bool {
        let stays = match self {
            Self::Update => !service.retiring,
            Self::Rollback(release) => release.services.iter().any(|it| it.name == service.spec.name),
        };
        let is_one_off = service.spec.mode.is_job() || service.is_scheduled() || service.spec.is_derived();
        stays && service.wants_containers() && !is_one_off
    }
}

fn version_in(spec: &ServiceSpec, name: &str) -> Option<SecretId> {
    spec.secret_files().find(|file| file.secret == name)?.id
}

impl State {
    /// Returns the versions of secret `name` that the services of `stack` have, each with the name of one of them. A
    /// paused update has those of both its revisions.
    ///
    /// If a service that [keeps replicas](SecretsFor::keeps_replicas) has the secret, only such services count. Jobs
    /// without a schedule come last, because a hook that has rejected a value keeps it.
    pub(crate) fn secret_versions(&self, stack: &str, name: &str, change: SecretsFor<'_>) -> BTreeMap<SecretId, &str> {
        let rank = |it: &Service| (change.keeps_replicas(it), !it.spec.mode.is_job() || it.is_scheduled());
        let users = || self.services_of_stack(stack).filter(|it| !it.removing && change.version_of(it, name).is_some());
        let best = users().map(rank).max();

        let mut versions = BTreeMap::new();
        for service in users().filter(|it| Some(rank(it)) == best) {
            let serving = version_in(service.serving_spec(), name).filter(|_| service.is_paused());
            let own = change.version_of(service, name).into_iter().chain(serving);
            versions.extend(own.map(|id| (id, service.spec.name.as_str())));
        }
        versions
    }

    /// Returns the version of secret `name` that all services get in a rollback to `release`: the oldest in use. A
    /// service that has been removed since the stack last converged counts too, because it may have rejected the newer.
    pub(crate) fn secret_after_rollback(&self, release: &Release, name: &str) -> Option<&Secret> {
        let stack = &release.stack;
        let versions = self.secret_versions(stack, name, SecretsFor::Rollback(release));

        let mut releases = self.releases.get(stack).into_iter().flatten().rev();
        let converged = if self.has_converged(stack) { releases.next() } else { releases.find(|it| it.converged) };
        let users = converged.into_iter().flat_map(|it| &it.services).filter(|it| version_in(it, name).is_some());
        let is_gone = |spec: &ServiceSpec| self.service_named(&spec.name).is_none_or(|it| it.removing || it.retiring);
        let of_removed = users.filter(|spec| is_gone(spec)).filter_map(|it| version_in(it, name));

        // A version is last changed when the next one supersedes it.
        let known = versions.keys().copied().chain(of_removed).filter_map(|id| self.secret(id));
        known.min_by_key(|it| (!it.superseded, it.meta.version))
    }

    /// Returns a secret of `spec` on whose value the services of its stack disagree, and says which do. The values that
    /// are `supplied` do not count.
    pub(crate) fn disputed_secret<'a>(
        &self,
        spec: &'a ServiceSpec,
        supplied: &[model::SecretSpec],
    ) -> Option<(&'a str, String)> {
        let stack = &spec.stack.as_ref()?.stack;
        let is_own = |name: &&str| self.secret_named(name).is_some_and(|it| it.spec.stack.as_ref() == Some(stack));
        let names = spec.secret_files().map(|file| file.secret.as_str());

        names.filter(is_own).filter(|name| supplied.iter().all(|it| it.name != *name)).find_map(|name| {
            let versions = self.secret_versions(stack, name, SecretsFor::Update);
            (versions.len() > 1).then(|| {
                let users = Vec::from_iter(BTreeSet::from_iter(versions.into_values())).join(", ");
                let reason = format!(
                    "the tasks of {users} have different values of it after a failed rotation or a rollback. \
                     Deploy once with the value that all must use"
                );
                (name, reason)
            })
        })
    }
}
