//! Stack membership by label. Docker has no stack object: `docker stack deploy` creates services, networks, secrets and
//! configs one by one, and labels each with the name of the stack.

use crate::{ConfigSpec, NetworkSpec, SecretSpec, ServiceSpec, StackMember};

/// The label that names the stack of an object.
pub const STACK_LABEL: &str = "com.docker.stack.namespace";

/// The label that records a service's image as the stack's file names it.
pub const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

macro_rules! owning_stack {
    ($($spec:ident),+) => {$(
        impl $spec {
            /// Returns the stack that manages the object, or else the stack that its [`STACK_LABEL`] names.
            pub fn owning_stack(&self) -> Option<&str> {
                self.stack.as_ref().or(self.labels.get(STACK_LABEL)).map(String::as_str)
            }
        }
    )+};
}

owning_stack!(NetworkSpec, SecretSpec, ConfigSpec);

impl crate::ContainerSpec {
    /// Returns the Compose project or the stack that the labels name.
    pub fn project_or_stack(&self) -> Option<&str> {
        self.labels.get(crate::compose_label::PROJECT).or(self.labels.get(STACK_LABEL)).map(String::as_str)
    }
}

impl ServiceSpec {
    /// Returns the stack that the service is a member of, or else the stack that its [`STACK_LABEL`] names.
    pub fn owning_stack(&self) -> Option<&str> {
        self.stack.as_ref().map(|member| &member.stack).or(self.labels.get(STACK_LABEL)).map(String::as_str)
    }

    /// Returns the membership that the service's [`STACK_LABEL`] asks for. The key is the name without `STACK_`.
    pub fn labelled_membership(&self) -> Option<StackMember> {
        let stack = self.labels.get(STACK_LABEL).filter(|stack| crate::check_project_name(stack).is_ok())?;
        let key = self.name.strip_prefix(&format!("{stack}_")).filter(|key| !key.is_empty()).unwrap_or(&self.name);
        Some(StackMember { stack: stack.clone(), key: key.to_owned() })
    }
}
