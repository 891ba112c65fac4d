//! Conversions for container specs.

use super::encoding::{Encoding, Enum, List, Map, Message, Nanos, Optional, OrDefault, Same, Strings, Text, messages};
use super::parse_field;
use crate::{Error, types};

messages! {
    ContainerSpec as "container" {
        image,
        entrypoint: Optional<Strings>,
        command: Optional<Strings>,
        env,
        unset_env,
        working_dir,
        user,
        group_add,
        fs_group,
        non_root,
        fresh_root,
        expand,
        hostname,
        domainname,
        labels,
        annotations,
        tty,
        open_stdin,
        stop_signal,
        stop_grace_period: Optional<Nanos>,
        read_only,
        privileged,
        cap_add,
        cap_drop,
        security: OrDefault,
        mounts: List<Message>,
        secrets: List<Message>,
        configs: List<Message>,
        healthcheck: Optional<Message>,
        probes: Map<Text, Message>,
        extra_hosts: List<Message>,
        dns: List<Text>,
        dns_search,
        dns_options,
        sysctls,
        ulimits: Map<Same, Message>,
        shm_size,
        devices: List<Message>,
        device_requests: List<Message>,
        resources: OrDefault,
        pid: Text,
        ipc: Text,
        uts: Enum,
        userns: Text,
        cgroupns: Enum,
        systemd: Enum,
        cgroup_parent,
        device_cgroup_rules,
        runtime,
        oom_score_adj,
        restart: OrDefault,
        log: OrDefault,
        exposed,
        init,
        post_start: List<Message>,
        pre_stop: List<Message>,
    }

    Ulimit as "ulimit" { soft, hard }

    Device as "device" { source, target, permissions }

    DeviceRequest as "device_request" { driver, count, device_ids, capabilities, options }
}

impl From<model::HostEntry> for types::HostEntry {
    fn from(model::HostEntry { host, address }: model::HostEntry) -> Self {
        let address = match address {
            model::HostAddress::Ip(ip) => ip.to_string(),
            model::HostAddress::HostGateway => String::new(),
        };
        Self { host, address }
    }
}

impl TryFrom<types::HostEntry> for model::HostEntry {
    type Error = Error;

    fn try_from(types::HostEntry { host, address }: types::HostEntry) -> Result<Self, Error> {
        let address = match address.as_str() {
            "" => model::HostAddress::HostGateway,
            _ => model::HostAddress::Ip(parse_field("host_entry.address", address)?),
        };
        Ok(Self { host, address })
    }
}

impl From<model::AttachConfig> for types::AttachConfig {
    fn from(
        model::AttachConfig { stdin, stdout, stderr, id_file, stdin_once, verbatim, rows, columns }: model::AttachConfig,
    ) -> Self {
        Self { stdin, stdout, stderr, id_file, stdin_once, verbatim, rows, columns }
    }
}

impl From<types::AttachConfig> for model::AttachConfig {
    fn from(
        types::AttachConfig { stdin, stdout, stderr, id_file, stdin_once, verbatim, rows, columns }: types::AttachConfig,
    ) -> Self {
        Self { stdin, stdout, stderr, id_file, stdin_once, verbatim, rows, columns }
    }
}

impl From<model::Hook> for types::Hook {
    fn from(hook: model::Hook) -> Self {
        let model::Hook { command, builtin, user, privileged, working_dir, env } = hook;
        let builtin = builtin.map(|builtin| match builtin {
            model::BuiltinHook::Sleep(time) => types::hook::Builtin::Sleep(Nanos::encode(time)),
            model::BuiltinHook::Http(http) => types::hook::Builtin::Http(http.into()),
        });
        Self { command, builtin, user, privileged, working_dir, env }
    }
}

impl TryFrom<types::Hook> for model::Hook {
    type Error = Error;

    fn try_from(hook: types::Hook) -> Result<Self, Error> {
        let types::Hook { command, builtin, user, privileged, working_dir, env } = hook;
        let builtin = match builtin {
            Some(types::hook::Builtin::Sleep(time)) => {
                Some(model::BuiltinHook::Sleep(Nanos::decode("hook.sleep", time)?))
            }
            Some(types::hook::Builtin::Http(http)) => Some(model::BuiltinHook::Http(http.try_into()?)),
            None if command.is_empty() => return Err(Error::Missing("hook.command")),
            None => None,
        };
        Ok(Self { command, builtin, user, privileged, working_dir, env })
    }
}
