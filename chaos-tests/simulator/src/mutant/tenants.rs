//! Bugs in the confinement of a deployer. Only [`crate::tenants`] detects them.

use manager::state::Command;
use manager::users::deployer::Refusal;
use model::{Assignments, AttachmentSpec, NetworkMode};

/// A bug that [`super::Mutant::Tenant`] injects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bug {
    /// A deployer may change any stack.
    IgnoresScope,
    /// A deployer needs no grant of this kind, such as `port`.
    NeedsNoGrant(&'static str),
    /// Nodes publish the names of a confined service to every stack.
    ExportsAliases,
    /// A preview stays on its parent's private network.
    PreviewJoinsParent,
    /// A preview lasts longer than its parent allows.
    PreviewNeverEnds,
}

impl Bug {
    /// Returns whether the leader proposes a request despite `refusal`.
    pub(crate) fn ignores(self, refusal: &Refusal) -> bool {
        match (self, refusal) {
            (Self::IgnoresScope, Refusal::OutOfScope { .. }) => true,
            (Self::NeedsNoGrant(kind), Refusal::NotGranted { command, .. }) => command.contains(&format!("--{kind} ")),
            _ => false,
        }
    }

    /// Mutates a request that the leader has admitted.
    pub(crate) fn break_request(self, commands: &mut [Command]) {
        let [Command::ApplyStack(apply)] = commands else { return };
        let Some(parent) = model::preview::parent_of(&apply.stack.name) else { return };
        if let (Self::PreviewNeverEnds, Some(settings)) = (self, &mut apply.stack.previews) {
            settings.ttl *= 1000;
        }

        let private = AttachmentSpec { network: format!("{parent}_default"), ..AttachmentSpec::default() };
        for spec in apply.stack.services.iter_mut().filter(|_| self == Self::PreviewJoinsParent) {
            spec.network = NetworkMode::Networks(vec![private.clone()]);
        }
    }

    /// Mutates the assignments from which a node builds its DNS tables.
    pub(crate) fn break_names(self, assigned: &mut Assignments) {
        for endpoint in assigned.endpoints.values_mut().filter(|_| self == Self::ExportsAliases) {
            endpoint.labels.clear();
            endpoint.serving_labels = None;
        }
    }
}
