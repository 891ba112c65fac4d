//! The arguments of a conversion.

/// A file with manifests in YAML or JSON.
#[derive(Clone)]
pub struct Input {
    /// The file's name in diagnostics.
    pub name: String,
    pub bytes: Vec<u8>,
}

/// The options of a conversion.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The namespace of objects that name none (`--namespace`). If unset, it is `default`.
    pub namespace: Option<String>,
    /// An existing network to use instead of the stack's own (`--network`).
    pub network: Option<String>,
    /// The host of Ingress rules that name none (`--ingress-host`). If unset, it is `STACK.localhost`.
    pub ingress_host: Option<String>,
    /// Which of Helm's hooks run (`--hooks`).
    pub release: Release,
    /// Only warn about network policies that are not enforced (`--ignore-network-policies`).
    pub ignore_network_policies: bool,
    /// Only warn about custom resources (`--ignore-custom-resources`).
    pub ignore_custom_resources: bool,
    /// Only warn about objects that need the API server (`--ignore-api-access`).
    pub ignore_api_access: bool,
}

/// Selects Helm's hooks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Release {
    /// Runs `pre-install` and `post-install`.
    #[default]
    Install,
    /// Runs `pre-upgrade` and `post-upgrade`.
    Upgrade,
    /// Runs no hook.
    WithoutHooks,
}
