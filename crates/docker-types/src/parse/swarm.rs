//! Converts the settings of swarms, nodes, secrets and configs to the model. Pure.

use std::time::Duration;

use api::control::RotateCaRequest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use model::{AddressPool, Availability, ClusterSpec, IpSubnet, RecordedSettings, SecretData};

use super::fields::{non_zero, optional};
use super::value_error::{ValueError, invalid};
use crate::types::{CaConfig, NodeSpec, SecretRequest, SwarmSpec};

/// Docker's default address pool for overlay networks, and the prefix length of its subnets.
const DEFAULT_POOL: (&str, u8) = ("10.0.0.0/8", 24);

/// Applies the settings that `given` sets to `before`.
///
/// # Errors
/// Fails if a setting is not supported.
pub fn cluster_spec(given: &SwarmSpec, before: &ClusterSpec) -> Result<ClusterSpec, ValueError> {
    check_supported(given)?;
    let duration = |nanos: u64, before: Duration| non_zero(nanos).map_or(before, Duration::from_nanos);
    let history = given.orchestration.task_history_retention_limit;
    let raft = &given.raft;
    let old = &before.recorded;

    Ok(ClusterSpec {
        task_history: history.map_or(before.task_history, |limit| u32::try_from(limit).unwrap_or(u32::MAX)),
        heartbeat: duration(given.dispatcher.heartbeat_period, before.heartbeat),
        certificate_expiry: duration(given.ca_config.node_cert_expiry, before.certificate_expiry),
        recorded: RecordedSettings {
            labels: given.labels.clone(),
            election_tick: non_zero(raft.election_tick).unwrap_or(old.election_tick),
            heartbeat_tick: non_zero(raft.heartbeat_tick).unwrap_or(old.heartbeat_tick),
            snapshot_interval: non_zero(raft.snapshot_interval).unwrap_or(old.snapshot_interval),
            keep_old_snapshots: raft.keep_old_snapshots.unwrap_or(old.keep_old_snapshots),
            log_entries_for_slow_followers: non_zero(raft.log_entries_for_slow_followers)
                .unwrap_or(old.log_entries_for_slow_followers),
            force_rotate: non_zero(given.ca_config.force_rotate).unwrap_or(old.force_rotate),
        },
        edge: before.edge.clone(),
        ..*before
    })
}

fn check_supported(given: &SwarmSpec) -> Result<(), ValueError> {
    let ca = &given.ca_config;
    let rules = [
        (matches!(given.name.as_str(), "" | "default"), "swarm spec must be named \"default\""),
        (ca.signing_ca_key.is_empty(), "SigningCAKey is not supported: use an external CA"),
        (ca.signing_ca_cert.is_empty() || !ca.external_cas.is_empty(), "SigningCACert requires an external CA"),
    ];
    rules.into_iter().try_for_each(|(holds, reason)| if holds { Ok(()) } else { Err(reason.into()) })
}

/// Returns the request that rotates to the external CA of `given`, if there is one.
///
/// # Errors
/// Fails unless the CA is a single CFSSL server with an HTTPS URL.
pub fn external_ca(given: &CaConfig) -> Result<Option<RotateCaRequest>, ValueError> {
    match given.external_cas.as_slice() {
        [] => Ok(None),
        [ca] if ca.protocol.eq_ignore_ascii_case("cfssl")
            && ca.url.starts_with("https://")
            && ca.options.is_empty() =>
        {
            let certificate = non_zero(given.signing_ca_cert.as_str()).unwrap_or(&ca.ca_cert).to_owned();
            Ok(Some(RotateCaRequest { signer: ca.url.clone(), certificate }))
        }
        _ => Err("invalid ExternalCAs: expected one CA with the protocol cfssl, an https:// URL and no options".into()),
    }
}

/// Converts `DefaultAddrPool` and `SubnetSize`, with Docker's defaults. An empty result selects Orca's default pool.
///
/// # Errors
/// Fails if a pool is not a subnet, and as [`address_pool`] does.
pub fn address_pools(pools: &[String], subnet_size: u8) -> Result<Vec<AddressPool>, ValueError> {
    // `docker swarm init` sends this without any flags, and a /24 would limit each network to 24 nodes.
    if pools.is_empty() && subnet_size == DEFAULT_POOL.1 {
        return Ok(Vec::new());
    }
    let prefix = non_zero(subnet_size).unwrap_or(DEFAULT_POOL.1);
    let pools = pools.iter().map(String::as_str).chain(pools.is_empty().then_some(DEFAULT_POOL.0));
    pools.map(|text| address_pool(text.parse().map_err(invalid("DefaultAddrPool"))?, prefix)).collect()
}

/// Builds a pool whose subnets have the prefix length `prefix`.
///
/// # Errors
/// Fails if `base` is not IPv4, or cannot be divided into usable subnets of that size.
pub fn address_pool(base: IpSubnet, prefix: u8) -> Result<AddressPool, ValueError> {
    if !base.is_ipv4() {
        return Err("IPv6 pools are not supported: use --subnet to give a network an IPv6 subnet".into());
    }
    if prefix < base.prefix() || prefix > 29 {
        return Err("--default-addr-pool-mask-length must be between the pool's prefix length and 29".into());
    }
    Ok(AddressPool { base, prefix })
}

/// Parses the availability of a new node, which is active by default.
///
/// # Errors
/// Fails if the word is unknown.
pub fn availability(text: &str) -> Result<Availability, ValueError> {
    Ok(optional("Availability", &text.to_ascii_lowercase())?.unwrap_or_default())
}

/// Converts a node's spec.
///
/// # Errors
/// Fails if the role or the availability is unknown or missing.
pub fn node_spec(given: NodeSpec) -> Result<model::NodeSpec, ValueError> {
    Ok(model::NodeSpec {
        name: given.name,
        role: given.role.to_ascii_lowercase().parse().map_err(invalid("Role"))?,
        availability: given.availability.to_ascii_lowercase().parse().map_err(invalid("Availability"))?,
        labels: given.labels,
    })
}

/// Converts a config's spec.
///
/// # Errors
/// Fails if the data is not Base64 or a driver is not supported. The message contains none of the data.
pub fn config_spec(given: SecretRequest) -> Result<model::ConfigSpec, ValueError> {
    if !given.driver.name.is_empty() {
        return Err("secret drivers are not supported: send the data, which the managers store encrypted".into());
    }
    let template = match given.templating.name.as_str() {
        "" => false,
        "golang" => true,
        other => return Err(format!("invalid template driver {other:?}: expected golang").into()),
    };
    // Go's decoder ignores line breaks.
    let data = STANDARD.decode(given.data.replace(['\r', '\n'], "")).map_err(|_| "invalid Data: expected Base64")?;
    Ok(model::ConfigSpec { name: given.name, labels: given.labels, stack: None, data, template })
}

/// Converts a secret's spec.
///
/// # Errors
/// Fails as [`config_spec`] does.
pub fn secret_spec(given: SecretRequest) -> Result<model::SecretSpec, ValueError> {
    let model::ConfigSpec { name, labels, stack, data, template } = config_spec(given)?;
    Ok(model::SecretSpec { name, labels, stack, data: SecretData::new(data), template })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_defaults_of_the_docker_cli_select_the_default_pool() {
        assert!(address_pools(&[], 24).unwrap().is_empty());
        assert_eq!(address_pools(&[], 26).unwrap()[0].prefix, 26);
        assert_eq!(address_pools(&["10.0.0.0/8".into()], 24).unwrap()[0].prefix, 24);
    }
}
