//! Converts seccomp profiles in Docker's format, both the default and custom ones, into a filter for one container.
//!
//! The format is described at <https://docs.docker.com/engine/security/seccomp/>. A rule applies if the container has
//! all of its included capabilities and none of its excluded ones, and if the architecture and kernel version match.
//! Older profiles use `architectures` instead of `archMap`, and name one system call per rule. Podman's profiles also
//! give error numbers by name. As in Docker, the case of keys does not matter, and unknown keys are ignored.

use std::collections::BTreeSet;

use model::Setting;
use oci_spec::runtime::{
    Arch, LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompArgBuilder, LinuxSeccompBuilder,
    LinuxSeccompFilterFlag, LinuxSeccompOperator, LinuxSyscall, LinuxSyscallBuilder,
};
use serde::Deserialize;
use serde_json::Value;

use crate::Error;

const DEFAULT: &str = include_str!("../../data/seccomp.json");

/// A seccomp profile in Docker's format.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Profile {
    default_action: LinuxSeccompAction,
    default_errno_ret: Option<u32>,
    default_errno: Option<NamedErrno>,
    #[serde(default)]
    arch_map: Vec<ArchMap>,
    #[serde(default)]
    architectures: Vec<Arch>,
    #[serde(default)]
    flags: Vec<LinuxSeccompFilterFlag>,
    #[serde(default)]
    syscalls: Vec<Rule>,
}

/// The ABIs of one architecture. The names are text, because a newer profile may list other hosts' architectures.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ArchMap {
    architecture: String,
    #[serde(default)]
    sub_architectures: Vec<String>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    #[serde(default)]
    names: Vec<String>,
    #[serde(default)]
    name: String,
    action: LinuxSeccompAction,
    errno_ret: Option<u32>,
    errno: Option<NamedErrno>,
    #[serde(default)]
    args: Vec<Condition>,
    #[serde(default)]
    includes: Filter,
    #[serde(default)]
    excludes: Filter,
}

/// A condition on an argument of a system call.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Condition {
    #[serde(default)]
    index: usize,
    #[serde(default)]
    value: u64,
    value_two: Option<u64>,
    op: LinuxSeccompOperator,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Filter {
    caps: Vec<String>,
    arches: Vec<String>,
    min_kernel: Option<KernelVersion>,
}

/// A kernel's major and minor version, such as `4.8`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct KernelVersion((u32, u32));

impl TryFrom<String> for KernelVersion {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let version = text.split_once('.').and_then(|(major, minor)| major.parse().ok().zip(minor.parse().ok()));
        version.map(Self).ok_or_else(|| format!("invalid minKernel {text:?}: expected a version such as 4.8"))
    }
}

/// An error number that is written as `EPERM` or `"1"`. As in Podman, it takes precedence over `errnoRet`.
#[derive(Debug, Deserialize)]
#[serde(try_from = "String")]
struct NamedErrno(u32);

impl TryFrom<String> for NamedErrno {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let number = crate::errno_name::parse(&text).or_else(|| text.parse().ok());
        number.map(Self).ok_or_else(|| format!("unknown errno {text:?}: expected a name such as EPERM, or a number"))
    }
}

/// The keys that have capital letters.
const CAMEL_CASE_KEYS: [&str; 8] = [
    "archMap",
    "defaultAction",
    "defaultErrno",
    "defaultErrnoRet",
    "errnoRet",
    "minKernel",
    "subArchitectures",
    "valueTwo",
];

/// Reads a profile as Go's decoder does: keys match in any case, and `null` and `""` mean that a key is absent.
fn normalize(value: Value) -> Value {
    let spelling = |key: String| match CAMEL_CASE_KEYS.iter().find(|known| known.eq_ignore_ascii_case(&key)) {
        Some(known) => (*known).to_owned(),
        None => key.to_ascii_lowercase(),
    };

    match value {
        Value::Array(items) => items.into_iter().map(normalize).collect(),
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, value)| !value.is_null() && value != "")
            .map(|(key, value)| (spelling(key), normalize(value)))
            .collect(),
        other => other,
    }
}

/// The container and host properties that a profile's conditions are evaluated against.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// The container's capabilities, without the `CAP_` prefix.
    pub capabilities: &'a BTreeSet<&'static str>,
    /// The CPU architecture: `x86_64` or `aarch64`.
    pub architecture: &'a str,
    /// The kernel's major and minor version.
    pub kernel: (u32, u32),
}

/// The maximum size of a seccomp profile, in bytes. Docker's default profile is about 15,000 bytes.
const MAX_PROFILE_BYTES: usize = 1 << 20;

/// Builds Docker's default seccomp filter for a container.
///
/// # Errors
/// Fails if the architecture is unsupported.
pub fn default_filter(target: Target<'_>) -> Result<LinuxSeccomp, Error> {
    translate(serde_json::from_str(DEFAULT).map_err(Error::SeccompProfile)?, target)
}

/// Builds a filter from a custom seccomp profile. Returns `None` if the profile allows everything.
///
/// # Errors
/// Returns [`Error::Spec`] if `profile` is invalid.
pub fn filter(profile: &str, target: Target<'_>) -> Result<Option<LinuxSeccomp>, Error> {
    let invalid = |reason: String| Error::Spec {
        key: Setting::SeccompProfile,
        value: profile.chars().take(60).collect(),
        reason,
    };
    if profile.len() > MAX_PROFILE_BYTES {
        return Err(invalid("the profile is larger than 1 MiB".into()));
    }

    let profile = serde_json::from_str(profile).map(normalize).and_then(serde_json::from_value);
    let profile: Profile = profile.map_err(|error| invalid(error.to_string()))?;
    if !profile.arch_map.is_empty() && !profile.architectures.is_empty() {
        return Err(invalid("the profile has both architectures and archMap: use only one of them".into()));
    }

    if let Some(rule) = profile.syscalls.iter().find(|rule| rule.name.is_empty() == rule.names.is_empty()) {
        return Err(invalid(format!(
            "each syscall rule needs exactly one of the fields name and names, found {:?} and [{}]",
            rule.name,
            rule.names.join(", ")
        )));
    }

    if profile.default_action == LinuxSeccompAction::ScmpActAllow && profile.syscalls.is_empty() {
        return Ok(None);
    }
    translate(profile, target).map(Some)
}

fn translate(profile: Profile, target: Target<'_>) -> Result<LinuxSeccomp, Error> {
    let (architecture, arch_name) = match target.architecture {
        "x86_64" => (Arch::ScmpArchX86_64, "amd64"),
        "aarch64" => (Arch::ScmpArchAarch64, "arm64"),
        other => return Err(Error::Architecture { found: other.into() }),
    };

    let mut architectures = profile.architectures;
    if architectures.is_empty() {
        architectures.push(architecture);
    }

    let own_maps = profile.arch_map.iter().filter(|map| map.architecture.parse() == Ok(architecture));
    architectures.extend(own_maps.flat_map(|map| &map.sub_architectures).filter_map(|name| name.parse::<Arch>().ok()));

    let rules = profile.syscalls.into_iter().filter(|rule| rule.applies(target, arch_name));
    let syscalls = rules.map(Rule::translate).collect::<Result<Vec<_>, _>>()?;
    let mut builder = LinuxSeccompBuilder::default()
        .default_action(profile.default_action)
        .architectures(architectures)
        .syscalls(syscalls);
    if let Some(errno) = profile.default_errno.map(|errno| errno.0).or(profile.default_errno_ret) {
        builder = builder.default_errno_ret(errno);
    }
    if !profile.flags.is_empty() {
        builder = builder.flags(profile.flags);
    }
    Ok(builder.build()?)
}

impl Rule {
    fn applies(&self, target: Target<'_>, architecture: &str) -> bool {
        let has = |name: &String| target.capabilities.contains(name.strip_prefix("CAP_").unwrap_or(name));
        let lists_architecture = |filter: &Filter| filter.arches.iter().any(|arch| arch == architecture);
        let is_reached = |version: &KernelVersion| target.kernel >= version.0;

        let is_included = self.includes.caps.iter().all(has)
            && (self.includes.arches.is_empty() || lists_architecture(&self.includes))
            && self.includes.min_kernel.as_ref().is_none_or(is_reached);
        let is_excluded = self.excludes.caps.iter().any(has)
            || lists_architecture(&self.excludes)
            || self.excludes.min_kernel.as_ref().is_some_and(is_reached);
        is_included && !is_excluded
    }

    fn translate(self) -> Result<LinuxSyscall, Error> {
        let names = if self.names.is_empty() { vec![self.name] } else { self.names };
        let mut builder = LinuxSyscallBuilder::default().names(names).action(self.action);
        if let Some(errno) = self.errno.map(|errno| errno.0).or(self.errno_ret) {
            builder = builder.errno_ret(errno);
        }
        if !self.args.is_empty() {
            builder = builder.args(self.args.iter().map(Condition::translate).collect::<Result<Vec<_>, _>>()?);
        }
        Ok(builder.build()?)
    }
}

impl Condition {
    fn translate(&self) -> Result<LinuxSeccompArg, Error> {
        let mut builder = LinuxSeccompArgBuilder::default().index(self.index).value(self.value).op(self.op);
        if let Some(value) = self.value_two {
            builder = builder.value_two(value);
        }
        Ok(builder.build()?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::bundle::capabilities;

    fn filter(capabilities: &[&'static str], architecture: &str) -> LinuxSeccomp {
        let capabilities = capabilities.iter().copied().collect();
        default_filter(Target { capabilities: &capabilities, architecture, kernel: (6, 1) }).unwrap()
    }

    fn rules<'a>(filter: &'a LinuxSeccomp, name: &str) -> Vec<&'a LinuxSyscall> {
        let rules = filter.syscalls().as_ref().unwrap();
        rules.iter().filter(|rule| rule.names().iter().any(|known| known == name)).collect()
    }

    #[test]
    fn capabilities_determine_allowed_syscalls() {
        let default = filter(&capabilities::DEFAULT, "x86_64");
        assert_eq!(default.default_action(), LinuxSeccompAction::ScmpActErrno);
        assert!(rules(&default, "mount").is_empty());
        assert!(rules(&default, "keyctl").is_empty());
        assert_eq!(rules(&default, "read").len(), 1);
        assert_eq!(rules(&default, "chroot").len(), 1);
        assert!(rules(&default, "clone").iter().all(|rule| rule.args().is_some()));
        assert_eq!(rules(&default, "clone3")[0].errno_ret(), Some(38));
        let admin = filter(&["SYS_ADMIN"], "x86_64");
        assert_eq!(rules(&admin, "mount").len(), 1);
        assert!(rules(&admin, "clone3").iter().all(|rule| rule.action() == LinuxSeccompAction::ScmpActAllow));
    }

    #[test]
    fn default_filter_depends_on_architecture() {
        let x86 = filter(&[], "x86_64");
        assert_eq!(x86.architectures().as_ref().unwrap().len(), 3);
        assert_eq!(rules(&x86, "arch_prctl").len(), 1);
        let arm = filter(&[], "aarch64");
        assert!(rules(&arm, "arch_prctl").is_empty());
        assert_eq!(rules(&arm, "set_tls").len(), 1);
        let target = Target { capabilities: &BTreeSet::new(), architecture: "mips", kernel: (6, 1) };
        assert!(default_filter(target).is_err());
    }

    #[test]
    fn custom_profiles_are_translated_and_validated() {
        let target = |capabilities| Target { capabilities, architecture: "x86_64", kernel: (5, 10) };
        let none = BTreeSet::new();
        let admin = BTreeSet::from(["SYS_ADMIN"]);
        let profile = r#"{"defaultAction":"SCMP_ACT_ALLOW","defaultErrnoRet":null,
            "archMap":[{"architecture":"SCMP_ARCH_X86_64","subArchitectures":["SCMP_ARCH_X86"]}],
            "syscalls":[{"name":"mkdir","action":"SCMP_ACT_ERRNO","errnoRet":1,"args":null,"comment":"","includes":{},"excludes":null},
            {"names":["chmod"],"action":"SCMP_ACT_ERRNO","excludes":{"caps":["CAP_SYS_ADMIN"]}},
            {"names":["chown"],"action":"SCMP_ACT_ERRNO","includes":{"minKernel":"5.11"}},
            {"names":["statx"],"action":"SCMP_ACT_ERRNO","includes":{"arches":["arm64"]}}]}"#;

        let names = |filter: &LinuxSeccomp| {
            filter.syscalls().iter().flatten().flat_map(|rule| rule.names().clone()).collect::<Vec<_>>()
        };
        let plain = super::filter(profile, target(&none)).unwrap().unwrap();
        assert_eq!(names(&plain), ["mkdir", "chmod"]);
        assert_eq!(plain.architectures().as_ref().map(Vec::len), Some(2));
        assert_eq!(names(&super::filter(profile, target(&admin)).unwrap().unwrap()), ["mkdir"]);
        assert_eq!(super::filter(r#"{"defaultAction":"SCMP_ACT_ALLOW"}"#, target(&none)).unwrap(), None);

        for bad in [
            "",
            "{}",
            r#"{"defaultAction":"SCMP_ACT_NOPE"}"#,
            r#"{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"action":"SCMP_ACT_KILL"}]}"#,
            r#"{"defaultAction":"SCMP_ACT_ERRNO","defaultErrno":"ENOPE"}"#,
            r#"{"defaultAction":"SCMP_ACT_LOG","syscalls":[{"name":"a","action":"SCMP_ACT_LOG","includes":{"minKernel":"4"}}]}"#,
        ] {
            assert!(super::filter(bad, target(&none)).unwrap_err().to_string().contains("seccomp profile"), "{bad}");
        }
    }

    #[test]
    fn profiles_are_read_as_docker_and_podman_read_them() {
        let profile = json!({
            "defaultAction": "SCMP_ACT_ERRNO", "defaultErrno": "ENOSYS", "flags": null, "listenerPath": "", "new": 1,
            "architectures": null,
            "archMap": [
                {"architecture": "SCMP_ARCH_X86_64", "subArchitectures": ["SCMP_ARCH_X86"]},
                {"architecture": "SCMP_ARCH_FUTURE", "subArchitectures": null},
            ],
            "syscalls": [
                {"name": "", "names": ["acct"], "action": "SCMP_ACT_ERRNO", "errno": "EINVAL", "errnoRet": 1},
                {"name": "bpf", "names": null, "action": "SCMP_ACT_ERRNO", "errno": "", "ERRNORET": 5},
                {"Names": ["kill"], "Action": "SCMP_ACT_ALLOW", "Args": [{"Value": 7, "Op": "SCMP_CMP_EQ"}]},
                {"names": ["old"], "action": "SCMP_ACT_ALLOW", "excludes": {"minKernel": "5.10", "caps": null}},
                {"names": ["new"], "action": "SCMP_ACT_ALLOW", "excludes": {"minKernel": "5.11"}},
            ],
        });
        let file = format!("{profile:#}").replace('\n', "\r\n");
        let target = Target { capabilities: &BTreeSet::new(), architecture: "x86_64", kernel: (5, 10) };

        let expected = json!({
            "defaultAction": "SCMP_ACT_ERRNO", "defaultErrnoRet": 38,
            "architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_X86"],
            "syscalls": [
                {"names": ["acct"], "action": "SCMP_ACT_ERRNO", "errnoRet": 22},
                {"names": ["bpf"], "action": "SCMP_ACT_ERRNO", "errnoRet": 5},
                {"names": ["kill"], "action": "SCMP_ACT_ALLOW", "args": [{"index": 0, "value": 7, "op": "SCMP_CMP_EQ"}]},
                {"names": ["new"], "action": "SCMP_ACT_ALLOW"},
            ],
        });
        assert_eq!(json!(super::filter(&file, target).unwrap()), expected);
    }

    #[test]
    fn default_allowlist_has_no_duplicates() {
        let profile: Profile = serde_json::from_str(DEFAULT).unwrap();
        let names = &profile.syscalls[0].names;
        let distinct: BTreeSet<_> = names.iter().collect();
        assert_eq!(distinct.len(), names.len());
        assert!(names.len() > 300);
    }
}
