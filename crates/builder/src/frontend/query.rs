//! Converts the parameters of `POST /build` to the request that a BuildKit client would send. Pure.

use std::collections::BTreeMap;

use docker_api::http::{ApiError, Query, Result};
use serde::Deserialize;

use super::proto::{Attrs, Backend, Caches, SolveRequest};

/// Text parameters, and their names in BuildKit.
const TEXTS: [(&str, &str); 7] = [
    ("dockerfile", "filename"),
    ("target", "target"),
    ("platform", "platform"),
    ("networkmode", "force-network-mode"),
    ("cgroupparent", "cgroup-parent"),
    ("cpusetcpus", "cpusetcpus"),
    ("cpusetmems", "cpusetmems"),
];

/// Numeric parameters, for which zero means not set, and their names in BuildKit.
const NUMBERS: [(&str, &str); 6] = [
    ("shmsize", "shm-size"),
    ("memory", "memory"),
    ("memswap", "memswap"),
    ("cpushares", "cpushares"),
    ("cpuperiod", "cpuperiod"),
    ("cpuquota", "cpuquota"),
];

/// An item of the `outputs` parameter.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Output {
    r#type: String,
    attrs: Attrs,
}

/// Returns whether the client selected the classic builder rather than BuildKit.
pub fn is_classic(query: &Query) -> Result<bool> {
    match query.get("version") {
        None | Some("1") => Ok(true),
        Some("2") => Ok(false),
        Some(other) => Err(ApiError::bad_request(format!("invalid version {other:?}: expected 1 or 2"))),
    }
}

/// Converts the parameters other than `remote` and `q`. `rm` and `forcerm` have no effect, because the containers of
/// a build are always removed.
pub fn to_request(query: &Query) -> Result<SolveRequest> {
    check_supported(query)?;
    let cache = |name| Backend { kind: "registry".into(), attrs: Attrs::from([("ref".into(), name)]) };
    let imports = json::<Vec<String>>(query, "cachefrom")?.into_iter().map(cache).collect();
    Ok(SolveRequest {
        id: query.get("buildid").unwrap_or_default().to_owned(),
        session: query.get("session").unwrap_or_default().to_owned(),
        frontend: "dockerfile.v0".into(),
        attrs: attrs(query)?,
        caches: Some(Caches { imports, exports: Vec::new() }),
        exporters: exporters(query)?,
        ..SolveRequest::default()
    })
}

/// Parses a JSON parameter, which Go clients set to `null` if it is empty.
fn json<T: serde::de::DeserializeOwned + Default>(query: &Query, key: &'static str) -> Result<T> {
    Ok(query.json::<Option<T>>(key)?.unwrap_or_default())
}

fn check_supported(query: &Query) -> Result<()> {
    let is_custom_network = !matches!(query.get("networkmode"), None | Some("default" | "none" | "host"));
    let problem = if query.flag("squash") {
        "squash is not supported: copy the files into a stage that starts FROM scratch"
    } else if query.get("isolation").is_some_and(|isolation| isolation != "default") {
        "unsupported isolation: Linux has only \"default\""
    } else if query.get("securityopt").is_some() {
        "security options are not supported for builds"
    } else if is_custom_network && !is_classic(query)? {
        "this network mode is not supported by BuildKit: use default, none or host"
    } else {
        return Ok(());
    };
    Err(ApiError::bad_request(problem))
}

fn attrs(query: &Query) -> Result<Attrs> {
    let mut attrs = Attrs::new();
    let mut set = |key: &str, value: Option<&str>| attrs.extend(value.map(|value| (key.to_owned(), value.to_owned())));
    for (parameter, key) in TEXTS {
        set(key, query.get(parameter));
    }

    for (parameter, key) in NUMBERS {
        set(key, query.get(parameter).filter(|value| *value != "0"));
    }

    for (parameter, prefix) in [("buildargs", "build-arg"), ("labels", "label")] {
        for (name, value) in json::<BTreeMap<String, Option<String>>>(query, parameter)? {
            set(&format!("{prefix}:{name}"), value.as_deref());
        }
    }

    set("no-cache", query.flag("nocache").then_some(""));
    set("image-resolve-mode", query.flag("pull").then_some("pull"));
    set("add-hosts", Some(&joined(query, "extrahosts")));
    let ulimits = docker_types::parse::ulimits(json(query, "ulimits")?);
    let ulimits: Vec<_> = ulimits.iter().map(|(name, limit)| format!("{name}={}:{}", limit.soft, limit.hard)).collect();
    set("ulimit", Some(&ulimits.join(",")));
    Ok(attrs)
}

fn exporters(query: &Query) -> Result<Vec<Backend>> {
    let mut outputs: Vec<Output> = json(query, "outputs")?;
    if outputs.is_empty() {
        outputs.push(Output { r#type: "moby".into(), attrs: Attrs::new() });
    }
    let names = joined(query, "t");
    let convert = |Output { r#type: kind, mut attrs }: Output| {
        attrs.extend((!names.is_empty()).then(|| ("name".to_owned(), names.clone())));
        Backend { kind, attrs }
    };
    Ok(outputs.into_iter().map(convert).collect())
}

fn joined(query: &Query, key: &'static str) -> String {
    query.all(key).filter(|value| !value.is_empty()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use model::{ContainerSpec, HostAddress};

    use super::*;
    use crate::frontend::options::settings;

    #[test]
    fn parameters_become_build_settings() {
        let query = Query::parse(concat!(
            r#"buildargs={"A":"1","B":null}&labels=null&memory=0&memswap=-1&cpusetcpus=0&nocache=True"#,
            r#"&ulimits=[{"Name":"nofile","Soft":1,"Hard":2}]&extrahosts=a:192.0.0.8&extrahosts=b:::1"#
        ));
        let start = settings(&to_request(&query).unwrap()).unwrap();
        assert_eq!((start.args, start.no_cache, start.pull), (Attrs::from([("A".into(), "1".into())]), true, false));
        let spec = ContainerSpec::try_from(start.container.unwrap()).unwrap();
        let limits = spec.resources.limits;
        assert_eq!((limits.memory, limits.memory_swap, limits.cpuset.as_deref()), (None, Some(-1), Some("0")));
        assert_eq!((spec.ulimits["nofile"].hard, spec.extra_hosts.len()), (2, 2));
        assert_eq!(spec.extra_hosts[0].address, HostAddress::HostGateway);
    }
}
