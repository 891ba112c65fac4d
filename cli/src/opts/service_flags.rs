//! Parsers for the values of service flags. Pure.

use docker_types::parse::task_spec::restart_condition;
use docker_types::types::{
    ConfigFileReference, FileTarget, NetworkAttachmentConfig, PlacementPreference, SecretReference, SpreadOver,
};
use model::{PortSpec, Protocol, PublishMode, ServiceMode};

use super::ValueError;
use super::flags;

/// Validates `--restart-condition`. An empty value means `any`.
pub fn condition(value: &str) -> Result<String, ValueError> {
    let value = if value.is_empty() { "any" } else { value };
    restart_condition(value).map(|_| value.to_owned())
}

/// Parses `--publish`: `8080:80[/udp]`, or `published=8080,target=80,protocol=tcp,mode=ingress`.
pub fn publish(value: &str) -> Result<Vec<PortSpec>, ValueError> {
    if !value.contains('=') {
        let ports = flags::ports(value)?;
        if ports.iter().any(|port| port.host_ip.is_some()) {
            return Err("a host IP is not supported: service ports are published on all addresses".into());
        }
        return Ok(ports.into_iter().map(|port| PortSpec { mode: PublishMode::Ingress, ..port }).collect());
    }

    let mut published = None;
    let mut target = None;
    let mut protocol = Protocol::Tcp;
    let mut mode = PublishMode::Ingress;
    let number = |text: &str| text.parse::<u16>().ok().filter(|port| *port > 0);

    for field in value.split(',') {
        let (key, text) = field.split_once('=').ok_or_else(|| format!("{field:?}: expected KEY=VALUE"))?;
        let port = || number(text).ok_or_else(|| format!("{text:?} is not a port: expected 1 to 65535"));
        match key {
            "published" if text == "0" => published = None,
            "published" => published = Some(port()?),
            "target" => target = Some(port()?),
            "protocol" => {
                protocol = match text {
                    "tcp" => Protocol::Tcp,
                    "udp" => Protocol::Udp,
                    "sctp" => Protocol::Sctp,
                    _ => return Err(format!("invalid protocol {text:?}: expected tcp, udp or sctp").into()),
                }
            }
            "mode" => {
                mode = match text {
                    "ingress" => PublishMode::Ingress,
                    "host" => PublishMode::Host,
                    _ => return Err(format!("invalid publish mode {text:?}: expected ingress or host").into()),
                }
            }
            _ => return Err(format!("unknown option {key:?}: expected published, target, protocol or mode").into()),
        }
    }

    let target = target.ok_or("missing container port: expected target=PORT")?;
    Ok(vec![PortSpec { published, target, protocol, mode, ..PortSpec::default() }])
}

/// Parses `--network`: `NAME`, or `name=NAME,alias=ALIAS`.
pub fn network(value: &str) -> Result<NetworkAttachmentConfig, ValueError> {
    if !value.contains('=') {
        return Ok(NetworkAttachmentConfig { target: value.to_owned(), ..NetworkAttachmentConfig::default() });
    }

    let mut attachment = NetworkAttachmentConfig::default();
    for field in value.split(',') {
        match field.split_once('=') {
            Some(("name", name)) => attachment.target = name.to_owned(),
            Some(("alias", alias)) => attachment.aliases.push(alias.to_owned()),
            _ => return Err(format!("invalid option {field:?}: expected name= or alias=").into()),
        }
    }
    if attachment.target.is_empty() { Err("missing network name: expected name=NAME".into()) } else { Ok(attachment) }
}

/// Parses `NAME`, or `source=NAME,target=PATH,uid=0,gid=0,mode=0444`. A relative target is resolved against `base`.
fn file(value: &str, base: &str) -> Result<(String, FileTarget), ValueError> {
    let mut source = String::new();
    let mut file = FileTarget { name: String::new(), uid: "0".into(), gid: "0".into(), mode: 0o444 };
    if value.contains('=') {
        for field in value.split(',') {
            match field.split_once('=') {
                Some(("source" | "src", name)) => source = name.to_owned(),
                Some(("target", path)) => file.name = path.to_owned(),
                Some(("uid", uid)) => file.uid = uid.to_owned(),
                Some(("gid", gid)) => file.gid = gid.to_owned(),
                Some(("mode", mode)) => {
                    let bits = u32::from_str_radix(mode, 8).ok().filter(|bits| *bits <= 0o7777);
                    file.mode =
                        bits.ok_or_else(|| format!("invalid mode {mode:?}: expected an octal number such as 0444"))?;
                }
                _ => {
                    return Err(
                        format!("invalid option {field:?}: expected source=, target=, uid=, gid= or mode=").into()
                    );
                }
            }
        }
    } else {
        source = value.to_owned();
    }

    if source.is_empty() {
        return Err("missing source: expected source=NAME".into());
    }
    if file.name.is_empty() {
        file.name.clone_from(&source);
    }
    if !file.name.starts_with('/') && !file.name.starts_with(model::variables::TARGET_PREFIX) {
        file.name = format!("{base}{}", file.name);
    }
    Ok((source, file))
}

/// Parses `--secret`. The target is relative to `/run/secrets`, or is `env:NAME` for a variable.
pub fn secret(value: &str) -> Result<SecretReference, ValueError> {
    let (secret, file) = file(value, "/run/secrets/")?;
    Ok(SecretReference { secret_name: secret, secret_id: String::new(), file })
}

/// Parses `--config`. The target is relative to the container's root directory.
pub fn config(value: &str) -> Result<ConfigFileReference, ValueError> {
    let (config, file) = file(value, "/")?;
    Ok(ConfigFileReference { config_name: config, config_id: String::new(), file })
}

/// Parses a generic resource reservation: `KIND=COUNT`.
pub fn generic(value: &str) -> Result<(String, u64), ValueError> {
    let (kind, count) = value.split_once('=').ok_or("expected KIND=COUNT")?;
    match count.parse() {
        Ok(count) if !kind.is_empty() => Ok((kind.to_owned(), count)),
        _ => Err(format!("{count:?} is not a number: generic resources are reserved by count, not by name").into()),
    }
}

/// Parses a placement preference such as `spread=node.labels.rack`.
pub fn preference(value: &str) -> Result<PlacementPreference, ValueError> {
    let attribute = value.strip_prefix("spread=").ok_or("expected spread=node.labels.KEY")?;
    let attribute = attribute.parse::<model::Attribute>().map_err(|error| error.to_string())?;
    Ok(PlacementPreference { spread: SpreadOver { spread_descriptor: attribute.to_string() } })
}

/// Splits a command line into arguments as a shell would. An empty string gives no arguments.
pub fn argv(value: &str) -> Result<Vec<String>, ValueError> {
    Ok(compose_spec::shell_words(value).map_err(|error| error.to_string())?)
}

/// Builds the service mode from `--mode`, `--replicas` and `--max-concurrent`.
pub fn mode(name: &str, replicas: Option<u32>, concurrent: Option<u32>) -> Result<ServiceMode, ValueError> {
    let mode = match name {
        "replicated" => ServiceMode::Replicated { replicas: replicas.unwrap_or(1) },
        "replicated-job" => {
            let total = replicas.or(concurrent).unwrap_or(1);
            ServiceMode::ReplicatedJob { max_concurrent: concurrent.unwrap_or(total), total_completions: total }
        }
        "global" => ServiceMode::Global,
        "global-job" => ServiceMode::GlobalJob,
        _ => return Err("expected replicated, global, replicated-job or global-job".into()),
    };

    match mode {
        _ if replicas.is_some() && mode.is_global() => {
            Err(format!("replicas can only be used with replicated or replicated-job mode, not with {name}").into())
        }
        ServiceMode::ReplicatedJob { .. } => Ok(mode),
        _ if concurrent.is_some() => Err("max-concurrent can only be used with replicated-job mode".into()),
        _ => Ok(mode),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_published_ports() {
        let short = publish("8080:80").unwrap();
        assert_eq!((short[0].published, short[0].target, short[0].mode), (Some(8080), 80, PublishMode::Ingress));
        let long = publish("published=53,target=53,protocol=udp,mode=host").unwrap();
        assert_eq!((long[0].protocol, long[0].mode), (Protocol::Udp, PublishMode::Host));
        for bad in ["127.0.0.1:80:80", "target=0", "published=1", "target=1,mode=x", "target=1,x=y", "target=1,x"] {
            assert!(publish(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn parses_secrets_configs_and_networks() {
        let file = secret("key").unwrap();
        assert_eq!(
            (file.secret_name.as_str(), file.file.name.as_str(), file.file.mode),
            ("key", "/run/secrets/key", 0o444)
        );
        let file = config("source=c,target=/etc/c,uid=7,mode=0400").unwrap();
        assert_eq!((file.file.name.as_str(), file.file.uid.as_str(), file.file.mode), ("/etc/c", "7", 0o400));
        assert!(secret("target=x").is_err());
        assert!(secret("source=a,mode=9").is_err());
        let attachment = network("name=back,alias=db").unwrap();
        assert_eq!((attachment.target.as_str(), attachment.aliases.len()), ("back", 1));
    }

    #[test]
    fn replica_flags_are_validated_against_mode() {
        let job = ServiceMode::ReplicatedJob { max_concurrent: 2, total_completions: 5 };
        assert_eq!(mode("replicated-job", Some(5), Some(2)), Ok(job));
        assert!(mode("global", Some(2), None).is_err());
        assert!(mode("replicated", None, Some(1)).is_err());
        assert!(mode("x", None, None).is_err());
    }
}
