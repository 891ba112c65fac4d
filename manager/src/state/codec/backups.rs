//! Conversions for backup targets and rebuilds.

use api::backup as wire;
use backup::Password;

use super::CodecError;
use super::from_wire::parse;
use crate::state::backups::StoredTarget;
use crate::state::rebuild::{Place, Rebuild};

impl From<StoredTarget> for wire::StoredTarget {
    fn from(StoredTarget { target, url, s3, password, seed, adopted, version }: StoredTarget) -> Self {
        let adopted = adopted.into_iter().map(|(path, password)| (path, password.0)).collect();
        Self { target: Some(target.into()), url, s3: Some(s3), password: password.0, seed: seed.0, adopted, version }
    }
}

impl TryFrom<wire::StoredTarget> for StoredTarget {
    type Error = CodecError;

    fn try_from(stored: wire::StoredTarget) -> Result<Self, CodecError> {
        let wire::StoredTarget { target, url, s3, password, seed, adopted, version } = stored;
        Ok(Self {
            target: target.ok_or(api::Error::Missing("stored_target.target"))?.try_into()?,
            url,
            s3: s3.unwrap_or_default(),
            password: Password(password),
            seed: Password(seed),
            adopted: adopted.into_iter().map(|(path, password)| (path, Password(password))).collect(),
            version,
        })
    }
}

impl From<Rebuild> for wire::Rebuild {
    fn from(rebuild: Rebuild) -> Self {
        let Rebuild { source, history, saved_at, target, places, volumes, hostnames, awaited_nodes, notes } = rebuild;
        let places = places.into_iter().map(|Place { node, successor }| wire::Place {
            node: Some(node.into()),
            successor: successor.map(|id| id.to_string()),
        });
        let volumes = volumes.into_iter().map(|((name, node), chosen)| wire::LostVolume {
            name,
            node: node.to_string(),
            repository: chosen.map(|(repository, _)| repository.to_string()),
            backup: chosen.map(|(_, backup)| backup.to_string()),
        });

        Self {
            source: source.to_string(),
            history,
            saved_at: saved_at.0,
            target,
            places: places.collect(),
            volumes: volumes.collect(),
            hostnames,
            awaited_nodes,
            notes,
        }
    }
}

impl TryFrom<wire::Rebuild> for Rebuild {
    type Error = CodecError;

    fn try_from(rebuild: wire::Rebuild) -> Result<Self, CodecError> {
        let wire::Rebuild { source, history, saved_at, target, places, volumes, hostnames, awaited_nodes, notes } =
            rebuild;
        let mut rebuild = Self {
            source: parse(source)?,
            history,
            saved_at: model::Timestamp(saved_at),
            target,
            places: Vec::new(),
            volumes: Default::default(),
            hostnames,
            awaited_nodes,
            notes,
        };

        for wire::Place { node, successor } in places {
            let node = node.ok_or(api::Error::Missing("place.node"))?.try_into()?;
            rebuild.places.push(Place { node, successor: successor.map(parse).transpose()? });
        }
        for wire::LostVolume { name, node, repository, backup } in volumes {
            let chosen = repository.map(parse).transpose()?.zip(backup.map(parse).transpose()?);
            rebuild.volumes.insert((name, parse(node)?), chosen);
        }
        Ok(rebuild)
    }
}
