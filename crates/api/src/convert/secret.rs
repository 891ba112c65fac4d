//! Conversions for secrets, and redacting `Debug` implementations for messages that contain secret data.

use std::fmt;

use super::encoding::{OrDefault, Required, Revealed, Text, messages};
use crate::types;

messages! {
    Secret as "secret" { id: Text, meta: OrDefault, spec: Required, superseded }

    SecretSpec as "secret" { name, labels, stack, data: Revealed, template }
}

impl fmt::Debug for types::SecretSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, labels, stack, data, template } = self;
        f.debug_struct("SecretSpec")
            .field("name", name)
            .field("labels", labels)
            .field("stack", stack)
            .field("data", &Redacted(data))
            .field("template", template)
            .finish()
    }
}

/// Implements `Debug` to print only the type name, for messages that consist mostly of a key.
macro_rules! redact_debug {
    ($($message:path),+) => {
        $(impl fmt::Debug for $message {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(stringify!($message))
            }
        })+
    };
}

redact_debug!(
    types::HostCredentials,
    types::AlertTarget,
    types::KeyedCertificate,
    crate::log::Change,
    crate::log::UserCa,
    crate::log::PrivateKey,
    crate::log::PullCredentials,
    crate::image::TaskCredentials,
    crate::backup::S3Access,
    crate::backup::CreateTargetRequest,
    crate::backup::CreateTargetResponse,
    crate::backup::UpdateTargetRequest,
    crate::backup::CheckTargetRequest,
    crate::backup::OrderedVolume,
    crate::backup::StoredTarget,
    crate::swarm::RestoreHeader,
    crate::swarm::RebuildRequest,
    crate::swarm::UnlockRequest,
    crate::control::BackupRequest,
    crate::control::BindAcmeAccountRequest,
    crate::control::DnsZone,
    crate::control::UnlockKeyResponse
);

impl fmt::Debug for crate::image::BuildStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omit the build arguments, because users often put secrets in them.
        f.debug_struct("BuildStart").field("name", &self.name).field("target", &self.target).finish_non_exhaustive()
    }
}

impl fmt::Debug for types::AssignmentsDiff {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            tasks,
            networks,
            endpoints,
            secrets,
            configs,
            removed_tasks,
            removed_networks,
            removed_endpoints,
            removed_secrets,
            removed_configs,
            peers,
            removed_peers,
            data_path_port,
            firewall,
            peer_endpoints,
            removed_peer_endpoints,
            moves,
            standbys,
            volumes,
            images,
            removed_volumes,
            removed_images,
            hosts,
            removed_hosts,
            pull_credentials,
            removed_pull_credentials,
            proxy_ports,
            edge,
        } = self;

        let secrets: Vec<_> = secrets.iter().map(|(id, data)| (id, Redacted(data))).collect();
        f.debug_struct("AssignmentsDiff")
            .field("tasks", tasks)
            .field("networks", networks)
            .field("endpoints", endpoints)
            .field("secrets", &secrets)
            .field("configs", configs)
            .field("removed_tasks", removed_tasks)
            .field("removed_networks", removed_networks)
            .field("removed_endpoints", removed_endpoints)
            .field("removed_secrets", removed_secrets)
            .field("removed_configs", removed_configs)
            .field("peers", peers)
            .field("removed_peers", removed_peers)
            .field("data_path_port", data_path_port)
            .field("firewall", firewall)
            .field("peer_endpoints", peer_endpoints)
            .field("removed_peer_endpoints", removed_peer_endpoints)
            .field("moves", moves)
            .field("standbys", standbys)
            .field("volumes", volumes)
            .field("removed_volumes", removed_volumes)
            .field("images", images)
            .field("removed_images", removed_images)
            .field("hosts", hosts)
            .field("removed_hosts", removed_hosts)
            .field("pull_credentials", &pull_credentials.keys())
            .field("removed_pull_credentials", removed_pull_credentials)
            .field("proxy_ports", proxy_ports)
            .field("edge", edge)
            .finish()
    }
}

impl fmt::Debug for crate::image::Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { username, password, identity_token, registry_token } = self;
        f.debug_struct("Credentials")
            .field("username", username)
            .field("password", &Redacted(password.as_bytes()))
            .field("identity_token", &identity_token.as_ref().map(|token| Redacted(token.as_bytes())))
            .field("registry_token", &registry_token.as_ref().map(|token| Redacted(token.as_bytes())))
            .finish()
    }
}

/// A byte slice whose `Debug` output shows only its length.
pub(super) struct Redacted<'a>(pub(super) &'a [u8]);

impl fmt::Debug for Redacted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "<{} bytes>", self.0.len())
    }
}
