//! The security context of a container.

use agent::pods::PidSharing;
use agent::record::GroupPolicy;
use k8s_cri::v1 as wire;
use k8s_cri::v1::security_profile::ProfileType;
use model::{ContainerSpec, SeccompProfile, SecurityOptions};
use tonic::Status;

use super::non_empty;
use crate::status::{Result, invalid, unsupported};

/// Copies a security context into `spec`. Blocks to read a seccomp profile.
pub fn apply(context: wire::LinuxContainerSecurityContext, spec: &mut ContainerSpec) -> Result<()> {
    spec.user = user(&context)?;
    spec.group_add = context.supplemental_groups.iter().map(ToString::to_string).collect();
    spec.read_only = context.readonly_rootfs;
    spec.privileged = context.privileged;
    spec.security.no_new_privileges = context.no_new_privs;
    if context.privileged {
        return Ok(());
    }

    #[allow(deprecated, reason = "a client may still send only the old fields")]
    let (old_seccomp, old_apparmor) = (&context.seccomp_profile_path, &context.apparmor_profile);
    spec.security = SecurityOptions {
        seccomp: seccomp(profile("seccomp profile", context.seccomp.as_ref(), old_seccomp)?)?,
        apparmor: match profile("AppArmor profile", context.apparmor.as_ref(), old_apparmor)? {
            None | Some(Profile::RuntimeDefault) => None,
            Some(Profile::Unconfined) => Some(agent::bundle::UNCONFINED.into()),
            Some(Profile::Localhost(name)) => Some(name.into()),
        },
        labels: context.selinux_options.map(selinux_labels).unwrap_or_default(),
        // The kubelet sends the default paths, and none for `procMount: Unmasked`.
        masked_paths: Some(context.masked_paths),
        read_only_paths: Some(context.readonly_paths),
        ..std::mem::take(&mut spec.security)
    };

    let capabilities = context.capabilities.unwrap_or_default();
    if !capabilities.add_ambient_capabilities.is_empty() {
        return Err(unsupported("ambient capabilities"));
    }
    // Unlike in Docker, a capability that is both added and dropped is dropped.
    let is_dropped = |name: &String| capabilities.drop_capabilities.iter().any(|it| it.eq_ignore_ascii_case(name));
    spec.cap_add = capabilities.add_capabilities.iter().filter(|name| !is_dropped(name)).cloned().collect();
    spec.cap_drop = capabilities.drop_capabilities;
    Ok(())
}

/// Returns the user as `USER[:GROUP]`, or `None` for that of the image.
fn user(context: &wire::LinuxContainerSecurityContext) -> Result<Option<String>> {
    let user = non_empty(context.run_as_username.clone()).or(context.run_as_user.map(|uid| uid.value.to_string()));
    match (user, context.run_as_group) {
        (Some(user), Some(gid)) => Ok(Some(format!("{user}:{}", gid.value))),
        (None, Some(gid)) => Err(invalid("group", gid.value, "a group needs a user")),
        (user, None) => Ok(user),
    }
}

enum Profile<'a> {
    RuntimeDefault,
    Unconfined,
    Localhost(&'a str),
}

/// Reads a profile from its field, or else from the string that the field has replaced.
fn profile<'a>(
    field: &'static str,
    new: Option<&'a wire::SecurityProfile>,
    old: &'a str,
) -> Result<Option<Profile<'a>>> {
    let Some(new) = new else {
        return match old {
            "" => Ok(None),
            "runtime/default" | "docker/default" => Ok(Some(Profile::RuntimeDefault)),
            "unconfined" => Ok(Some(Profile::Unconfined)),
            _ if let Some(name) = old.strip_prefix("localhost/") => Ok(Some(Profile::Localhost(name))),
            _ => Err(invalid(field, old, "expected runtime/default, unconfined or localhost/NAME")),
        };
    };

    Ok(Some(match ProfileType::try_from(new.profile_type) {
        Ok(ProfileType::RuntimeDefault) => Profile::RuntimeDefault,
        Ok(ProfileType::Unconfined) => Profile::Unconfined,
        Ok(ProfileType::Localhost) => {
            Profile::Localhost(new.localhost_ref.strip_prefix("localhost/").unwrap_or(&new.localhost_ref))
        }
        Err(_) => return Err(invalid(field, new.profile_type, "unknown type of profile")),
    }))
}

fn seccomp(profile: Option<Profile<'_>>) -> Result<SeccompProfile> {
    match profile {
        None | Some(Profile::Unconfined) => Ok(SeccompProfile::Unconfined),
        Some(Profile::RuntimeDefault) => Ok(SeccompProfile::Default),
        Some(Profile::Localhost(path)) => match std::fs::read_to_string(path) {
            Ok(text) => Ok(SeccompProfile::Custom(text.trim_start_matches('\u{feff}').into())),
            Err(error) => Err(Status::invalid_argument(format!("cannot read the seccomp profile {path}: {error}"))),
        },
    }
}

fn selinux_labels(options: wire::SeLinuxOption) -> Vec<String> {
    let parts = [("user", options.user), ("role", options.role), ("type", options.r#type), ("level", options.level)];
    parts.into_iter().filter_map(|(key, value)| Some(format!("{key}:{}", non_empty(value)?))).collect()
}

/// Returns the PID namespace that a container asks for.
pub fn pid_sharing(options: &wire::NamespaceOption) -> Result<PidSharing> {
    match wire::NamespaceMode::try_from(options.pid) {
        Ok(wire::NamespaceMode::Pod) => Ok(PidSharing::Pod),
        Ok(wire::NamespaceMode::Container) => Ok(PidSharing::Private),
        Ok(wire::NamespaceMode::Node) => Ok(PidSharing::Host),
        Ok(wire::NamespaceMode::Target) => Ok(PidSharing::Container(options.target_id.clone())),
        Err(_) => Err(invalid("PID namespace mode", options.pid, "unknown mode")),
    }
}

/// Returns the policy for the groups in the image.
pub fn group_policy(context: &wire::LinuxContainerSecurityContext) -> GroupPolicy {
    match context.supplemental_groups_policy() {
        wire::SupplementalGroupsPolicy::Merge => GroupPolicy::Merge,
        wire::SupplementalGroupsPolicy::Strict => GroupPolicy::Strict,
    }
}

/// Refuses a pod that would otherwise run without the user namespace that it asks for.
pub fn check_user_namespace(options: &wire::NamespaceOption) -> Result<()> {
    match &options.userns_options {
        Some(users) if users.mode() != wire::NamespaceMode::Node => Err(unsupported("pods with hostUsers: false")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(context: wire::LinuxContainerSecurityContext) -> ContainerSpec {
        let mut spec = ContainerSpec::default();
        apply(context, &mut spec).unwrap();
        spec
    }

    #[test]
    fn dropped_capability_is_not_added() {
        let capabilities = wire::Capability {
            add_capabilities: vec!["NET_ADMIN".into(), "SYS_TIME".into()],
            drop_capabilities: vec!["net_admin".into()],
            ..Default::default()
        };
        let context = wire::LinuxContainerSecurityContext { capabilities: Some(capabilities), ..Default::default() };
        assert_eq!(spec(context).cap_add, ["SYS_TIME"]);
    }

    #[test]
    fn seccomp_applies_only_if_it_is_requested() {
        let mut context = wire::LinuxContainerSecurityContext::default();
        assert_eq!(spec(context.clone()).security.seccomp, SeccompProfile::Unconfined);

        context.seccomp = Some(wire::SecurityProfile::default());
        assert_eq!(spec(context).security.seccomp, SeccompProfile::Default);
    }
}
