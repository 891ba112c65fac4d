//! Conversions from state types to protobuf messages. Values are destructured exhaustively, so that no field is missed.

use std::sync::Arc;

use api::convert::RevisionSpecs;
use api::{log as wire, types};
use model::Task;

use super::FORMAT;
use crate::state::{PullCredentials, Restore, State};

pub(super) fn credentials_list(stored: Vec<PullCredentials>) -> wire::PullCredentialsList {
    wire::PullCredentialsList { items: stored.into_iter().map(Into::into).collect() }
}

impl From<State> for wire::State {
    fn from(state: State) -> Self {
        // The index is not stored. It is rebuilt from the objects.
        let State {
            version,
            cluster,
            nodes,
            services,
            tasks,
            networks,
            secrets,
            configs,
            audit_log,
            releases,
            previews,
            grants,
            alerts,
            requests,
            backup_images,
            backups,
            pull_credentials,
            former_services,
            restore,
            volumes,
            moves,
            standbys,
            users,
            certificates,
            index: _,
            sizes: _,
            whole: _,
        } = state;

        let mut specs = RevisionSpecs::default();
        let releases = releases.into_iter().flat_map(|(_, releases)| releases);
        Self {
            format: FORMAT,
            version,
            cluster: cluster.as_deref().cloned().map(Into::into),
            nodes: nodes.values().cloned().map(Into::into).collect(),
            services: services.values().cloned().map(Into::into).collect(),
            tasks: tasks.in_order().map(|task| specs.encode(Task::clone(task))).collect(),
            networks: networks.values().cloned().map(Into::into).collect(),
            secrets: secrets.into_iter().map(|(_, secret)| Arc::unwrap_or_clone(secret).into()).collect(),
            configs: configs.into_iter().map(|(_, config)| Arc::unwrap_or_clone(config).into()).collect(),
            volumes: volumes.values().cloned().map(Into::into).collect(),
            abandoned_volumes: volumes.all_abandoned().cloned().map(Into::into).collect(),
            standbys: standbys.values().map(|it| model::Standby::clone(it).into()).collect(),
            moves: moves.iter().map(|it| model::VolumeMove::clone(it).into()).collect(),
            audit_log: audit_log.events().cloned().map(Into::into).collect(),
            releases: releases.map(|release| (*release).clone().into()).collect(),
            previews: previews.into_iter().map(|(_, preview)| Arc::unwrap_or_clone(preview).into()).collect(),
            users: users.by_name.values().map(|user| model::ApiUser::clone(user).into()).collect(),
            user_ca: users.ca.as_deref().cloned().map(Into::into),
            certificates: Some(certificates.into()),
            grants: grants.into_iter().map(|(stack, grants)| (stack, types::Grants::from(&*grants))).collect(),
            alerts: (*alerts != model::Alerts::default()).then(|| model::Alerts::clone(&alerts).into()),
            requests: requests.ids().collect(),
            pull_credentials: pull_credentials
                .into_iter()
                .map(|(id, stored)| (id.to_string(), credentials_list(stored)))
                .collect(),
            backup_images: backup_images.into_iter().collect(),
            backup_repositories: backups.all().cloned().map(Into::into).collect(),
            changed_version: backups.changed_version,
            rebuild: backups.rebuild.as_deref().cloned().map(Into::into),
            backup_targets: backups.targets.values().map(|it| (**it).clone().into()).collect(),
            former_services: former_services.values().map(|it| model::Service::clone(it).into()).collect(),
            restore: (restore != Restore::default()).then(|| restore.into()),
        }
    }
}
