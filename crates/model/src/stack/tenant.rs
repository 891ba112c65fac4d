//! What the cluster state means for the images and builds of a user that is limited to stacks.

use std::collections::{BTreeMap, BTreeSet};

use crate::confinement::is_own_image;
use crate::grants::Quota;
use crate::preview;

/// The stacks among which image names are divided. Repositories are in their familiar form.
#[derive(Debug, Clone, Default)]
pub struct ImageOwners {
    /// The user's stacks.
    pub own: BTreeSet<String>,
    pub others: BTreeSet<String>,
    /// The repositories `STACK-SERVICE` of the other stacks. Compose builds them, and earlier releases of Orca did.
    pub reserved: BTreeSet<String>,
}

impl ImageOwners {
    /// Returns the stack that owns `repository`. The name `a_b_c` fits the stacks `a` and `a_b`, and the longer wins.
    /// The images of a preview belong to its parent.
    fn owner(&self, repository: &str) -> Option<&String> {
        let parent = preview::owner_of_image(repository).map(preview::root);
        if let Some(known) = parent.and_then(|parent| self.own.get(parent).or_else(|| self.others.get(parent))) {
            return Some(known);
        }
        self.own.union(&self.others).filter(|stack| is_own_image(stack, repository)).max_by_key(|stack| stack.len())
    }

    /// Returns the owner of `repository`, if that is one of the user's stacks.
    pub fn own_stack(&self, repository: &str) -> Option<&String> {
        self.owner(repository).filter(|stack| self.own.contains(*stack) && !self.reserved.contains(repository))
    }

    /// Returns whether `repository` belongs to a stack that is not the user's.
    pub fn is_foreign(&self, repository: &str) -> bool {
        self.reserved.contains(repository) || self.owner(repository).is_some_and(|stack| !self.own.contains(stack))
    }

    /// Returns the other stacks whose image names also fit one of the user's stacks.
    pub fn nested(&self) -> BTreeSet<String> {
        let is_nested = |other: &&String| self.own.iter().any(|own| other.starts_with(&format!("{own}_")));
        self.others.iter().filter(is_nested).cloned().collect()
    }
}

/// A user's share of the cluster, as one manager sees it.
#[derive(Debug, Clone, Default)]
pub struct Tenant {
    pub images: ImageOwners,
    /// For each of the user's stacks, the quota of its builds, or the reason why it may not build on this manager.
    pub builds: BTreeMap<String, Result<Quota, String>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_known_stack_owns_a_name() {
        let owners = ImageOwners {
            own: ["a_b".into()].into(),
            others: ["a", "a_b_c", "a_bc"].map(String::from).into(),
            reserved: ["a-web", "a_b_c-web"].map(String::from).into(),
        };

        for (repository, is_own, is_foreign) in [
            ("a_b_web", true, false),
            ("registry.orca/a_b/c_web", true, false),
            ("a_web", false, true),
            ("a-web", false, true),
            ("a_b_c-web", false, true),
            ("a-base", false, false),
            ("a_b_c_web", false, true),
            ("registry.orca/a/web", false, true),
            ("registry.orca/base/debian", false, false),
            ("a_b_x/web", false, false),
        ] {
            assert_eq!(owners.own_stack(repository).is_some(), is_own, "{repository}");
            assert_eq!(owners.is_foreign(repository), is_foreign, "{repository}");
        }
        assert_eq!(Vec::from_iter(owners.nested()), ["a_b_c"]);
    }
}
