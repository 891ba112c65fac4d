//! Returns parts of a spec as the client wrote them, such as a preference or driver option without effect.

use model::Network;
use serde::{Deserialize, Serialize};

use crate::parse::task_spec;
use crate::types::{NetworkAttachmentConfig, Placement, ResourceRequirements, ServiceSpec, TaskRestartPolicy};

/// The content of [`model::ServiceSpec::verbatim`]. Viewers can read it, so it must not hold the environment.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Verbatim {
    resources: Option<ResourceRequirements>,
    restart_policy: Option<TaskRestartPolicy>,
    placement: Option<Placement>,
    networks: Option<Vec<NetworkAttachmentConfig>>,
    /// Whether the client used the deprecated `Networks` field of the service.
    service_networks: bool,
}

/// Encodes the parts of `given` that differ from `shown`, which is the conversion of the spec that will be stored.
pub fn record(given: &ServiceSpec, shown: &ServiceSpec) -> String {
    fn differing<T: Clone + Default + PartialEq>(given: &T, shown: &T) -> Option<T> {
        (given != shown && *given != T::default()).then(|| given.clone())
    }
    let task = &given.task_template;
    let shown = &shown.task_template;
    let parts = Verbatim {
        resources: differing(&task.resources, &shown.resources),
        restart_policy: differing(&task.restart_policy, &shown.restart_policy),
        placement: differing(&task.placement, &shown.placement),
        networks: differing(&given.attachments().to_vec(), &shown.networks),
        service_networks: !given.networks.is_empty(),
    };
    if parts == Verbatim::default() { String::new() } else { serde_json::to_string(&parts).unwrap_or_default() }
}

/// Puts the recorded parts into `shown`, the conversion of `stored`. A part is used only while it means the same as the
/// stored setting, which a gRPC client may have changed since.
pub fn restore(shown: &mut ServiceSpec, stored: &model::ServiceSpec, networks: &[Network]) {
    fn replace<T, M: PartialEq>(shown: &mut T, recorded: Option<T>, meaning: impl Fn(&T) -> M) {
        if let Some(recorded) = recorded.filter(|recorded| meaning(recorded) == meaning(shown)) {
            *shown = recorded;
        }
    }

    let Ok(parts) = serde_json::from_str::<Verbatim>(&stored.verbatim) else { return };
    let task = &mut shown.task_template;
    replace(&mut task.resources, parts.resources, |it| task_spec::resources(it, &mut Vec::new()));
    replace(&mut task.restart_policy, parts.restart_policy, task_spec::restart_policy);
    replace(&mut task.placement, parts.placement, |it| task_spec::placement(it, &mut Vec::new()));

    if let Some(recorded) = parts.networks
        && task_spec::networks(&recorded, networks, &mut Vec::new()).is_ok_and(|mode| mode == stored.network)
    {
        task.networks = recorded;
    }

    if parts.service_networks {
        shown.networks.clone_from(&task.networks);
    }
}
