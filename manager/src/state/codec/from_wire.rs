//! Conversions from protobuf messages to state types. Messages are destructured exhaustively, so that no field is
//! missed.

use std::sync::Arc;

use api::convert::RevisionSpecs;
use api::convert::encoding::{Encoding, Text};
use api::{log as wire, types};
use imbl::Vector;
use model::VolumeMove;

use super::{CodecError, check_format};
use crate::state::{PullCredentials, State, UserCa};

pub(super) fn credentials(list: wire::PullCredentialsList) -> Result<Vec<PullCredentials>, api::Error> {
    list.items.into_iter().map(TryInto::try_into).collect()
}

pub(super) fn moves(moves: Vec<types::VolumeMove>) -> Result<Vector<Arc<VolumeMove>>, CodecError> {
    moves.into_iter().map(|volume_move| Ok(Arc::new(volume_move.try_into()?))).collect()
}

impl TryFrom<wire::State> for State {
    type Error = CodecError;

    fn try_from(state: wire::State) -> Result<Self, CodecError> {
        let wire::State {
            format,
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
            backup_targets,
            backup_repositories,
            changed_version,
            rebuild,
            pull_credentials,
            former_services,
            restore,
            volumes,
            abandoned_volumes,
            moves,
            standbys,
            users,
            user_ca,
            certificates,
        } = state;

        check_format(format)?;
        let cluster = cluster.map(model::Cluster::try_from).transpose()?.map(Into::into);
        let mut state = Self { version, cluster, ..Self::default() };
        for node in nodes {
            let node = model::Node::try_from(node)?;
            state.nodes.insert(node.id, node);
        }

        for service in services {
            state.put_service(service.try_into()?);
        }

        let mut specs = RevisionSpecs::default();
        for task in tasks {
            state.put_task(specs.decode(task)?);
        }

        for network in networks {
            state.put_network(network.try_into()?);
        }

        for secret in secrets {
            state.put_secret(model::Secret::try_from(secret)?);
        }

        for config in configs {
            state.put_config(model::Config::try_from(config)?);
        }

        for (service, stored) in pull_credentials {
            state.pull_credentials.insert(Text::decode("state.pull_credentials", service)?, credentials(stored)?);
        }

        state.moves = self::moves(moves)?;

        for standby in standbys {
            let standby = model::Standby::try_from(standby)?;
            state.standbys.insert(standby.id, Arc::new(standby));
        }

        for volume in abandoned_volumes {
            state.volumes.insert_abandoned(volume.try_into()?);
        }

        for volume in volumes {
            state.volumes.insert(volume.try_into()?);
        }

        state.certificates = certificates.unwrap_or_default().try_into()?;
        state.users.ca = user_ca.map(UserCa::try_from).transpose()?.map(Arc::new);
        for user in users {
            state.users.by_name.insert(user.name.clone(), Arc::new(user.try_into()?));
        }

        for (stack, granted) in grants {
            state.grants.insert(stack, Arc::new(granted.try_into()?));
        }

        for note in audit_log {
            state.audit_log.add(note.try_into()?);
        }

        for release in releases {
            let release = model::Release::try_from(release)?;
            state.releases.entry(release.stack.clone()).or_default().push_back(Arc::new(release));
        }

        for preview in previews {
            state.previews.insert(preview.stack.clone(), Arc::new(preview.try_into()?));
        }
        for service in former_services {
            let service = model::Service::try_from(service)?;
            state.former_services.insert(service.spec.name.clone(), Arc::new(service));
        }

        state.backups.changed_version = changed_version;
        state.backups.rebuild = rebuild.map(crate::state::rebuild::Rebuild::try_from).transpose()?.map(Arc::new);
        for stored in backup_targets {
            let stored = crate::state::backups::StoredTarget::try_from(stored)?;
            state.backups.targets.insert(stored.target.name.clone(), Arc::new(stored));
        }

        for repository in backup_repositories {
            let repository = model::BackupRepository::try_from(repository)?;
            state.backups.repositories.insert(repository.id, Arc::new(repository));
        }

        state.alerts = Arc::new(alerts.map(model::Alerts::try_from).transpose()?.unwrap_or_default());
        state.backup_images = backup_images.into_iter().collect();
        state.restore = restore.unwrap_or_default().try_into()?;
        requests.into_iter().for_each(|number| state.requests.add(number));
        Ok(state)
    }
}
