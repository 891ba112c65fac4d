//! The variables of a stage, from ARG and ENV. As in BuildKit, the later instruction wins if both set the same name.

use std::collections::BTreeMap;

use oci::manifest::{Platform, RunConfig};

use super::{Arg, Expander, Reason, check_size};

/// Proxy variables. They need no ARG and are not part of a step's cache key.
const PROXIES: [&str; 5] = ["http_proxy", "https_proxy", "ftp_proxy", "no_proxy", "all_proxy"];

/// The build argument that namespaces cache mounts. Builds with different values do not share cache mounts.
pub const CACHE_NAMESPACE: &str = "BUILDKIT_CACHE_MOUNT_NS";
/// The build argument that sets the hostname of RUN containers.
pub const HOSTNAME: &str = "BUILDKIT_SANDBOX_HOSTNAME";
/// Build arguments that are accepted without an ARG instruction. The last two have no effect: they request behavior
/// that is always on.
const PREDEFINED_ARGS: [&str; 7] = [
    "SOURCE_DATE_EPOCH",
    "BUILDKIT_CONTEXT_KEEP_GIT_DIR",
    "BUILDKIT_DOCKERFILE_CHECK",
    CACHE_NAMESPACE,
    HOSTNAME,
    "BUILDKIT_INLINE_CACHE",
    "BUILDKIT_SYNTAX",
];

/// The build arguments that ARG instructions have declared so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Scope {
    args: Vec<(String, Option<String>)>,
}

impl Scope {
    /// Returns the value of a variable. An ARG takes precedence over an environment variable that was set before it.
    pub fn value(&self, config: &RunConfig, name: &str) -> Option<String> {
        let current = self.args.iter().find(|(declared, _)| declared == name).and_then(|(_, value)| value.clone());
        current.or_else(|| config.env_value(name).map(str::to_owned))
    }

    /// Clears the value of each build argument for whose name `is_set` returns true, so that the environment variable
    /// of the same name takes precedence. Call this after ENV, and when a stage inherits an environment.
    pub fn unset_overridden(&mut self, is_set: impl Fn(&str) -> bool) {
        self.args.iter_mut().filter(|(name, _)| is_set(name)).for_each(|(_, value)| *value = None);
    }

    /// Declares the variables of one ARG instruction, in order. The caller's build argument takes precedence over the
    /// default, and the default over the global ARG.
    ///
    /// # Errors
    /// Fails if a default cannot be expanded.
    pub fn declare(
        &mut self,
        args: &[Arg],
        build_args: &BTreeMap<String, String>,
        global: &Scope,
        config: &RunConfig,
        escape: char,
    ) -> Result<(), Reason> {
        for Arg { name, default } in args {
            let lookup = |name: &str| self.value(config, name);
            let expander = Expander::new(&lookup, escape);
            let name = expander.expand_word(name)?;
            let value = match (build_args.get(&name), default) {
                (Some(value), _) => Some(value.clone()),
                (None, Some(default)) => Some(expander.expand_word(default)?),
                (None, None) => {
                    global.value(&RunConfig::default(), &name).or_else(|| self.value(&RunConfig::default(), &name))
                }
            };

            let others = self
                .values()
                .filter(|(declared, _)| *declared != name)
                .map(|(declared, value)| declared.len() + value.len());
            check_size(others.sum::<usize>() + name.len() + value.as_ref().map_or(0, String::len))?;
            self.set(&name, value);
        }
        Ok(())
    }

    /// Sets the value of an argument, declaring it if necessary.
    pub fn set(&mut self, name: &str, value: Option<String>) {
        match self.args.iter_mut().find(|(declared, _)| declared == name) {
            Some((_, current)) => *current = value,
            None => self.args.push((name.to_owned(), value)),
        }
    }

    /// Returns the arguments that have a value, which RUN receives as environment variables.
    pub fn values(&self) -> impl Iterator<Item = (&str, &str)> {
        self.args.iter().filter_map(|(name, value)| Some((name.as_str(), value.as_deref()?)))
    }

    /// Returns the names of all declared arguments, with or without a value.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.args.iter().map(|(name, _)| name.as_str())
    }

    /// Returns whether `name` is a proxy variable, which RUN receives without an ARG.
    pub fn is_proxy(name: &str) -> bool {
        PROXIES.contains(&name.to_ascii_lowercase().as_str())
    }

    /// Returns whether the builder recognizes the build argument `name` without an ARG.
    pub fn is_predefined(name: &str) -> bool {
        Scope::is_proxy(name) || PREDEFINED_ARGS.contains(&name)
    }
}

/// Returns the predefined `TARGET*` and `BUILD*` platform arguments.
pub fn platform_args(target: &Platform, build: &Platform) -> Vec<(String, String)> {
    let mut args = Vec::new();
    for (prefix, platform) in [("TARGET", target), ("BUILD", build)] {
        let mut set = |name: &str, value: String| args.push((format!("{prefix}{name}"), value));
        set("PLATFORM", platform.to_string());
        set("OS", platform.os.clone());
        set("OSVERSION", String::new());
        set("ARCH", platform.architecture.clone());
        set("VARIANT", platform.variant.clone().unwrap_or_default());
    }
    args
}
