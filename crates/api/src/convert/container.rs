//! Conversions for container specs.

use std::time::Duration;

use super::{
    WireEnum, from_wire_list, map_values, nanos, or_default, parse_field, parse_list, string_list, strings,
    to_wire_list,
};
use crate::{Error, types};

impl From<model::ContainerSpec> for types::ContainerSpec {
    fn from(spec: model::ContainerSpec) -> Self {
        let model::ContainerSpec {
            image,
            entrypoint,
            command,
            env,
            unset_env,
            working_dir,
            user,
            group_add,
            hostname,
            domainname,
            labels,
            annotations,
            tty,
            open_stdin,
            stop_signal,
            stop_grace_period,
            read_only,
            privileged,
            cap_add,
            cap_drop,
            security,
            mounts,
            secrets,
            configs,
            healthcheck,
            extra_hosts,
            dns,
            dns_search,
            dns_options,
            sysctls,
            ulimits,
            shm_size,
            devices,
            resources,
            pid,
            ipc,
            oom_score_adj,
            restart,
            log,
            exposed,
            init,
            uts,
            userns,
            cgroupns,
            systemd,
            cgroup_parent,
            device_cgroup_rules,
            runtime,
            device_requests,
            post_start,
            pre_stop,
        } = spec;

        Self {
            image,
            entrypoint: entrypoint.map(string_list),
            command: command.map(string_list),
            env,
            unset_env,
            working_dir,
            user,
            group_add,
            hostname,
            domainname,
            labels,
            annotations,
            tty,
            open_stdin,
            stop_signal,
            stop_grace_period: stop_grace_period.map(nanos),
            read_only,
            privileged,
            cap_add,
            cap_drop,
            security: Some(security.into()),
            mounts: to_wire_list(mounts),
            secrets: to_wire_list(secrets),
            configs: to_wire_list(configs),
            healthcheck: healthcheck.map(Into::into),
            extra_hosts: to_wire_list(extra_hosts),
            dns: strings(dns),
            dns_search,
            dns_options,
            sysctls,
            ulimits: ulimits.into_iter().map(|(name, limit)| (name, limit.into())).collect(),
            shm_size,
            devices: to_wire_list(devices),
            device_requests: to_wire_list(device_requests),
            resources: Some(resources.into()),
            pid: pid.to_string(),
            ipc: ipc.to_string(),
            uts: uts.number(),
            userns: userns.number(),
            cgroupns: cgroupns.number(),
            systemd: systemd.number(),
            cgroup_parent,
            device_cgroup_rules,
            runtime,
            oom_score_adj,
            restart: Some(restart.into()),
            log: Some(log.into()),
            exposed,
            init,
            post_start: to_wire_list(post_start),
            pre_stop: to_wire_list(pre_stop),
        }
    }
}

impl TryFrom<types::ContainerSpec> for model::ContainerSpec {
    type Error = Error;

    fn try_from(spec: types::ContainerSpec) -> Result<Self, Error> {
        let types::ContainerSpec {
            image,
            entrypoint,
            command,
            env,
            unset_env,
            working_dir,
            user,
            group_add,
            hostname,
            domainname,
            labels,
            annotations,
            tty,
            open_stdin,
            stop_signal,
            stop_grace_period,
            read_only,
            privileged,
            cap_add,
            cap_drop,
            security,
            mounts,
            secrets,
            configs,
            healthcheck,
            extra_hosts,
            dns,
            dns_search,
            dns_options,
            sysctls,
            ulimits,
            shm_size,
            devices,
            resources,
            pid,
            ipc,
            oom_score_adj,
            restart,
            log,
            exposed,
            init,
            uts,
            userns,
            cgroupns,
            systemd,
            cgroup_parent,
            device_cgroup_rules,
            runtime,
            device_requests,
            post_start,
            pre_stop,
        } = spec;

        Ok(Self {
            image,
            entrypoint: entrypoint.map(|list| list.values),
            command: command.map(|list| list.values),
            env,
            unset_env,
            working_dir,
            user,
            group_add,
            hostname,
            domainname,
            labels,
            annotations,
            tty,
            open_stdin,
            stop_signal,
            stop_grace_period: stop_grace_period.map(Duration::from_nanos),
            read_only,
            privileged,
            cap_add,
            cap_drop,
            security: or_default(security)?,
            mounts: from_wire_list(mounts)?,
            secrets: from_wire_list(secrets)?,
            configs: from_wire_list(configs)?,
            healthcheck: healthcheck.map(TryInto::try_into).transpose()?,
            extra_hosts: from_wire_list(extra_hosts)?,
            dns: parse_list("container.dns", dns)?,
            dns_search,
            dns_options,
            sysctls,
            ulimits: map_values(ulimits)?,
            shm_size,
            devices: from_wire_list(devices)?,
            device_requests: from_wire_list(device_requests)?,
            resources: or_default(resources)?,
            pid: parse_field("container.pid", pid)?,
            ipc: parse_field("container.ipc", ipc)?,
            uts: WireEnum::from_number("container.uts", uts)?,
            userns: WireEnum::from_number("container.userns", userns)?,
            cgroupns: WireEnum::from_number("container.cgroupns", cgroupns)?,
            systemd: WireEnum::from_number("container.systemd", systemd)?,
            cgroup_parent,
            device_cgroup_rules,
            runtime,
            oom_score_adj,
            restart: or_default(restart)?,
            log: or_default(log)?,
            exposed,
            init,
            post_start: from_wire_list(post_start)?,
            pre_stop: from_wire_list(pre_stop)?,
        })
    }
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
        let model::Hook { command, user, privileged, working_dir, env } = hook;
        Self { command, user, privileged, working_dir, env }
    }
}

impl TryFrom<types::Hook> for model::Hook {
    type Error = Error;

    fn try_from(hook: types::Hook) -> Result<Self, Error> {
        let types::Hook { command, user, privileged, working_dir, env } = hook;
        if command.is_empty() {
            return Err(Error::Missing("hook.command"));
        }
        Ok(Self { command, user, privileged, working_dir, env })
    }
}
