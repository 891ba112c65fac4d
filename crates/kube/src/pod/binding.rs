//! Binds claims to the PersistentVolumes in the input, by the rules of Kubernetes.

use std::collections::BTreeMap;

use crate::manifests::Manifests;
use crate::object::{Field, Object};
use crate::quantity::Quantity;
use crate::selector;

/// The number of replicas for which a claim template is bound.
const REPLICAS_MAX: u64 = 1000;

/// A namespace and a name.
type ClaimName = (String, String);
/// Decides whether a claim with this name and spec can bind to a volume.
type Rule = fn(&ClaimName, &Field, &Object) -> bool;

/// The result of binding all claims.
#[derive(Default)]
pub struct Bindings<'a> {
    claims: BTreeMap<ClaimName, Field<'a>>,
    bound: BTreeMap<ClaimName, &'a Object>,
    free: Vec<&'a Object>,
}

impl<'a> Bindings<'a> {
    pub fn new(manifests: &'a Manifests) -> Self {
        let claims = claims(manifests);
        let mut bound = BTreeMap::new();
        let mut free = Vec::from_iter(manifests.of_kind("PersistentVolume"));
        free.sort_by_key(|volume| capacity(volume));

        let rules: [Rule; 3] = [
            is_reserved,
            |_, claim, volume| claim.get("selector").exists() && fits(claim, volume),
            |_, claim, volume| fits(claim, volume),
        ];
        for rule in rules {
            for (name, claim) in &claims {
                let found = free.iter().position(|volume| !bound.contains_key(name) && rule(name, claim, volume));
                bound.extend(found.map(|index| (name.clone(), free.remove(index))));
            }
        }

        bound.values().for_each(|volume| volume.root().accept());
        free.iter().for_each(|volume| volume.root().no_effect("no claim binds to it"));
        Self { claims, bound, free }
    }

    /// Returns the `volumeName` of a claim, if it has one.
    pub fn volume_name(&self, namespace: &str, name: &str) -> Option<Field<'a>> {
        let claim = self.claims.get(&(namespace.to_owned(), name.to_owned()))?;
        Some(claim.get("volumeName")).filter(|field| field.text().is_some())
    }

    /// Returns the volume of a claim. Reports an error if it has none, but seems to expect existing data.
    pub fn volume(&self, namespace: &str, name: &str) -> Option<&'a Object> {
        let key = (namespace.to_owned(), name.to_owned());
        let claim = self.claims.get(&key)?;
        // This records that a workload uses the claim.
        claim.object.get("kind").accept();

        let volume = self.bound.get(&key).copied();
        if volume.is_some() || claim.get("volumeName").text().is_some() {
            claim.get("storageClassName").accept();
            return volume;
        }

        // The cluster's default class is unknown, so a claim without a class may mean any volume.
        let is_meant = |volume: &&&Object| {
            !volume.get("spec.claimRef").exists()
                && class(claim).is_none_or(|it| class(&volume.get("spec")) == Some(it))
        };
        if let Some(volume) = self.free.iter().find(is_meant) {
            claim.error(format!(
                "the claim would start empty, because it does not match the unused PersistentVolume {}: set \
                 volumeName, or remove that volume",
                volume.name
            ));
        } else if !selector::matches(&claim.get("selector"), &BTreeMap::new()) {
            claim.get("selector").error("the claim would start empty: add its PersistentVolume, or remove this field");
        }
        None
    }
}

/// Returns the names of the claims that a StatefulSet creates from the template `name`.
pub fn template_claims(set: &Object, name: &str) -> Vec<String> {
    let replicas = set.get("spec.replicas").number().unwrap_or(1).clamp(1, REPLICAS_MAX);
    (0..replicas).map(|index| format!("{name}-{}-{index}", set.name)).collect()
}

/// Returns the specs of all claims. A PersistentVolumeClaim takes the place of one from a template.
fn claims(manifests: &Manifests) -> BTreeMap<ClaimName, Field<'_>> {
    let mut claims = BTreeMap::new();
    for template in manifests.of_kind("StatefulSet").flat_map(|set| set.get("spec.volumeClaimTemplates").items()) {
        for name in template_claims(template.object, template.get("metadata.name").text().unwrap_or_default()) {
            claims.insert((template.object.namespace.clone(), name), template.get("spec"));
        }
    }

    for claim in manifests.of_kind("PersistentVolumeClaim") {
        claims.insert((claim.namespace.clone(), claim.name.clone()), claim.get("spec"));
    }
    claims
}

/// Returns whether the claim or the volume names the other, and neither names a third object.
fn is_reserved((namespace, name): &ClaimName, claim: &Field, volume: &Object) -> bool {
    let owner = volume.get("spec.claimRef");
    let is_owner = owner.get("name").text() == Some(name.as_str())
        && owner.get("namespace").text().is_none_or(|it| it == namespace.as_str());

    match claim.get("volumeName").text() {
        Some(wanted) => wanted == volume.name && (is_owner || !owner.exists()),
        None => is_owner,
    }
}

fn fits(claim: &Field, volume: &Object) -> bool {
    let modes = volume.get("spec.accessModes").texts();

    claim.get("volumeName").text().is_none()
        && !volume.get("spec.claimRef").exists()
        && class(claim) == class(&volume.get("spec"))
        && claim.get("accessModes").texts().iter().all(|mode| modes.contains(mode))
        && Quantity::read(&claim.get("resources.requests.storage")) <= capacity(volume)
        && selector::matches(&claim.get("selector"), &volume.get("metadata.labels").strings())
}

fn class<'a>(spec: &Field<'a>) -> Option<&'a str> {
    spec.object.annotation("volume.beta.kubernetes.io/storage-class").or(spec.get("storageClassName").text())
}

fn capacity(volume: &Object) -> Option<Quantity> {
    Quantity::read(&volume.get("spec.capacity.storage"))
}
