//! Applies the flags of `orca service update` to a service spec.

use std::collections::BTreeMap;

use model::{
    AttachmentSpec, Constraint, HostEntry, NetworkMode, PortSpec, Protocol, RouteSpec, Service, ServiceMode,
    ServiceSpec, Ulimit,
};

use super::args::{Argv, CommonFlags};
use crate::error::{Error, Result};
use crate::opts::{ValueError, flags, invalid, mounts, service_flags};

/// Arguments of `orca service update`.
#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct UpdateArgs {
    #[command(flatten)]
    pub common: CommonFlags,
    /// Remove the schedule of a job, which then runs once
    #[arg(long, conflicts_with = "schedule")]
    schedule_rm: bool,
    /// Service command args
    #[arg(long, value_name = "COMMAND", value_parser = service_flags::argv, allow_hyphen_values = true)]
    args: Option<Argv>,
    /// Add Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Add or update a config file on a service
    #[arg(long, value_name = "CONFIG", value_parser = service_flags::config)]
    config_add: Vec<model::ConfigFile>,
    /// Remove a configuration file
    #[arg(long, value_name = "NAME")]
    config_rm: Vec<String>,
    /// Add a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_add: Vec<Constraint>,
    /// Remove a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_rm: Vec<Constraint>,
    /// Add or update a container label
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    container_label_add: Vec<String>,
    /// Remove a container label by its key
    #[arg(long, value_name = "KEY")]
    container_label_rm: Vec<String>,
    /// Add a custom DNS server
    #[arg(long, value_name = "ADDRESS")]
    dns_add: Vec<model::NameServer>,
    /// Remove a custom DNS server
    #[arg(long, value_name = "ADDRESS")]
    dns_rm: Vec<model::NameServer>,
    /// Add a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_rm: Vec<String>,
    /// Add a custom DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    dns_search_add: Vec<String>,
    /// Remove a DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    dns_search_rm: Vec<String>,
    /// Add or update an environment variable
    #[arg(long, value_name = "KEY[=VALUE]")]
    env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "KEY")]
    env_rm: Vec<String>,
    /// Force update even if no changes require it
    #[arg(long)]
    force: bool,
    /// Add or update a generic resource reservation
    #[arg(long, value_name = "KIND=COUNT", value_parser = service_flags::generic)]
    generic_resource_add: Vec<(String, u64)>,
    /// Remove a generic resource reservation
    #[arg(long, value_name = "KIND")]
    generic_resource_rm: Vec<String>,
    /// Add an additional supplementary user group to the container
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Remove a previously added supplementary user group from the container
    #[arg(long, value_name = "GROUP")]
    group_rm: Vec<String>,
    /// Add a custom host-to-IP mapping (host:ip)
    #[arg(long, value_name = "HOST:ADDRESS", value_parser = flags::extra_host)]
    host_add: Vec<HostEntry>,
    /// Remove a custom host-to-IP mapping (host:ip)
    #[arg(long, value_name = "HOST:ADDRESS")]
    host_rm: Vec<String>,
    /// Service image tag
    #[arg(long)]
    pub(super) image: Option<String>,
    /// Add or update a service label
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label_add: Vec<String>,
    /// Remove a service label by its key
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Add or update a mount on a service
    #[arg(long, value_name = "MOUNT")]
    mount_add: Vec<String>,
    /// Remove a mount by its target path
    #[arg(long, value_name = "TARGET")]
    mount_rm: Vec<String>,
    /// Add a network
    #[arg(long, value_name = "NETWORK", value_parser = service_flags::network)]
    network_add: Vec<AttachmentSpec>,
    /// Remove a network
    #[arg(long, value_name = "NAME")]
    network_rm: Vec<String>,
    /// Add a placement preference
    #[arg(long, value_name = "PREFERENCE", value_parser = service_flags::preference)]
    placement_pref_add: Vec<model::Attribute>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREFERENCE", value_parser = service_flags::preference)]
    placement_pref_rm: Vec<model::Attribute>,
    /// Add or update a published port
    #[arg(long, value_name = "PORT")]
    publish_add: Vec<String>,
    /// Remove a published port by its target port
    #[arg(long, value_name = "TARGET[/PROTOCOL]", value_parser = target)]
    publish_rm: Vec<(u16, Protocol)>,
    /// Roll back to the previous specification
    #[arg(long = "rollback")]
    pub rollback_to_previous: bool,
    /// Add or replace an HTTP route: HOST[/PATH]:PORT, or host=,target=,path=,tls=,…
    #[arg(long, value_name = "ROUTE")]
    pub route_add: Vec<RouteSpec>,
    /// Remove an HTTP route
    #[arg(long, value_name = "HOST[/PATH]")]
    route_rm: Vec<String>,
    /// Add or update a secret on a service
    #[arg(long, value_name = "SECRET", value_parser = service_flags::secret)]
    secret_add: Vec<model::SecretFile>,
    /// Remove a secret
    #[arg(long, value_name = "NAME")]
    secret_rm: Vec<String>,
    /// Add or update a sysctl option
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl_add: Vec<String>,
    /// Remove a sysctl option
    #[arg(long, value_name = "KEY")]
    sysctl_rm: Vec<String>,
    /// Add or update a ulimit option
    #[arg(long, value_name = "LIMIT", value_parser = flags::ulimit)]
    ulimit_add: Vec<(String, Ulimit)>,
    /// Remove a ulimit option
    #[arg(long, value_name = "NAME")]
    ulimit_rm: Vec<String>,
    /// Service name or ID
    pub service: String,
}

/// Parses `80`, `80/udp` or `8080:80` and returns the container port and protocol.
fn target(value: &str) -> Result<(u16, Protocol), ValueError> {
    let ports = flags::ports(value)?;
    ports.first().map(|port| (port.target, port.protocol)).ok_or_else(|| "expected a port".into())
}

/// Removes the items in `removed`, then appends the items of `added` that are not present yet.
fn edit_list<T: PartialEq>(items: &mut Vec<T>, removed: &[T], added: impl IntoIterator<Item = T>) {
    items.retain(|item| !removed.contains(item));
    for item in added {
        if !items.contains(&item) {
            items.push(item);
        }
    }
}

/// Removes the keys in `removed`, then inserts or overwrites the entries of `added`.
fn edit_map<T>(map: &mut BTreeMap<String, T>, removed: &[String], added: impl IntoIterator<Item = (String, T)>) {
    map.retain(|key, _| !removed.contains(key));
    map.extend(added);
}

impl UpdateArgs {
    /// Rejects `--rollback` in combination with flags that change the service, as Docker does. A rollback restores the
    /// entire previous spec.
    pub fn validate(&self) -> Result<()> {
        let wait = self.common.wait.clone();
        let service = self.service.clone();
        let rollback_only = Self {
            common: CommonFlags { wait, ..CommonFlags::default() },
            rollback_to_previous: true,
            service,
            ..Self::default()
        };

        match self.rollback_to_previous && *self != rollback_only {
            true => Err(invalid("--rollback", "")("other flags may not be combined with --rollback".into())),
            false => Ok(()),
        }
    }

    /// Returns the spec of `service` with these flags applied.
    pub fn edit(&self, service: &Service) -> Result<ServiceSpec> {
        let mut spec = service.spec.clone();
        spec.mode = self.mode(spec.mode)?;
        spec.force_update += u64::from(self.force);
        spec.schedule.take_if(|_| self.schedule_rm);
        edit_map(&mut spec.labels, &self.label_rm, flags::labels(&self.label_add));

        let placement = &mut spec.placement;
        edit_list(&mut placement.constraints, &self.constraint_rm, self.constraint_add.iter().cloned());
        edit_list(&mut placement.preferences, &self.placement_pref_rm, self.placement_pref_add.iter().cloned());
        spec.ports = self.ports(spec.ports)?;
        spec.routes = self.routes(spec.routes)?;
        spec.network = self.networks(spec.network)?;
        self.container(&mut spec)?;
        self.common.apply(&mut spec)?;
        Ok(spec)
    }

    fn mode(&self, mode: ServiceMode) -> Result<ServiceMode> {
        let replicas = self.common.replicas;
        let concurrent = self.common.max_concurrent;
        Ok(match mode {
            ServiceMode::Replicated { replicas: before } if concurrent.is_none() => {
                ServiceMode::Replicated { replicas: replicas.unwrap_or(before) }
            }
            ServiceMode::ReplicatedJob { max_concurrent, total_completions } => ServiceMode::ReplicatedJob {
                max_concurrent: concurrent.unwrap_or(max_concurrent),
                total_completions: replicas.unwrap_or(total_completions),
            },
            _ if replicas.is_none() && concurrent.is_none() => mode,
            _ => {
                let reason = format!("not valid for a service in {} mode", mode.as_str());
                let flag = if concurrent.is_some() { "--max-concurrent" } else { "--replicas" };
                return Err(invalid(flag, &concurrent.or(replicas).unwrap_or_default().to_string())(reason.into()));
            }
        })
    }

    fn routes(&self, mut routes: Vec<RouteSpec>) -> Result<Vec<RouteSpec>> {
        let find = |routes: &[RouteSpec], route: &RouteSpec| routes.iter().position(|it| it.name() == route.name());
        for text in &self.route_rm {
            // The value that added the route also removes it.
            let index = find(&routes, &RouteSpec::named(text)).or_else(|| find(&routes, &text.parse().ok()?));
            let reason = "the service has no such route: see `orca route ls`".into();
            routes.remove(index.ok_or_else(|| Error::Flag { flag: "--route-rm", value: text.clone(), reason })?);
        }

        for added in &self.route_add {
            match find(&routes, added) {
                Some(index) => routes[index] = added.clone(),
                None => routes.push(added.clone()),
            }
        }
        Ok(routes)
    }

    fn ports(&self, mut ports: Vec<PortSpec>) -> Result<Vec<PortSpec>> {
        for removed in &self.publish_rm {
            ports.retain(|port| (port.target, port.protocol) != *removed);
        }

        for text in &self.publish_add {
            for port in service_flags::publish(text).map_err(invalid("--publish-add", text))? {
                let same = |other: &PortSpec| {
                    (other.published, other.protocol) == (port.published, port.protocol) && port.published.is_some()
                        || *other == port
                };
                ports.retain(|other| !same(other));
                ports.push(port);
            }
        }
        Ok(ports)
    }

    fn networks(&self, network: NetworkMode) -> Result<NetworkMode> {
        if self.network_add.is_empty() && self.network_rm.is_empty() {
            return Ok(network);
        }

        let mut attachments = match network {
            NetworkMode::Networks(attachments) => attachments,
            NetworkMode::Host => vec![service_flags::network("host").map_err(invalid("--network-add", "host"))?],
            _ => Vec::new(),
        };

        attachments.retain(|attachment| !self.network_rm.contains(&attachment.network));
        for added in &self.network_add {
            attachments.retain(|attachment| attachment.network != added.network);
            attachments.push(added.clone());
        }
        service_flags::networks(attachments).map_err(invalid("--network-add", ""))
    }

    fn container(&self, spec: &mut ServiceSpec) -> Result<()> {
        let container = &mut spec.container;
        if let Some(image) = &self.image {
            container.image.clone_from(image);
        }
        if let Some(args) = &self.args {
            container.command = (!args.is_empty()).then(|| args.clone());
        }

        edit_map(&mut container.labels, &self.container_label_rm, flags::labels(&self.container_label_add));
        let env = flags::environment(&self.env_add, |key| std::env::var(key).ok());
        edit_map(&mut container.env, &self.env_rm, env.map_err(invalid("--env-add", &self.env_add.join(" ")))?);
        for key in flags::unset_variables(&self.env_add, |key| std::env::var(key).ok()) {
            container.env.remove(&key);
            container.unset_env.extend((!container.unset_env.contains(&key)).then_some(key));
        }

        container.unset_env.retain(|key| !container.env.contains_key(key) && !self.env_rm.contains(key));
        edit_map(&mut container.sysctls, &self.sysctl_rm, flags::labels(&self.sysctl_add));
        edit_map(&mut container.ulimits, &self.ulimit_rm, self.ulimit_add.iter().cloned());
        let generic = &mut container.resources.reservations.generic;
        edit_map(generic, &self.generic_resource_rm, self.generic_resource_add.iter().cloned());
        edit_list(&mut container.group_add, &self.group_rm, self.group_add.iter().cloned());
        edit_list(&mut container.dns, &self.dns_rm, self.dns_add.iter().cloned());
        edit_list(&mut container.dns_options, &self.dns_option_rm, self.dns_option_add.iter().cloned());
        edit_list(&mut container.dns_search, &self.dns_search_rm, self.dns_search_add.iter().cloned());

        // Adding a capability removes it from the drop list, and vice versa.
        edit_list(&mut container.cap_add, &self.cap_drop, self.cap_add.iter().cloned());
        edit_list(&mut container.cap_drop, &self.cap_add, self.cap_drop.iter().cloned());
        self.hosts(&mut container.extra_hosts);
        container.secrets.retain(|file| !self.secret_rm.contains(&file.secret));

        for added in &self.secret_add {
            container.secrets.retain(|file| file.file.path != added.file.path);
            container.secrets.push(added.clone());
        }

        container.configs.retain(|file| !self.config_rm.contains(&file.config));
        for added in &self.config_add {
            container.configs.retain(|file| file.file.path != added.file.path);
            container.configs.push(added.clone());
        }
        self.mounts(spec)
    }

    fn hosts(&self, hosts: &mut Vec<HostEntry>) {
        for removed in &self.host_rm {
            match flags::extra_host(removed) {
                Ok(entry) => hosts.retain(|host| *host != entry),
                Err(_) => hosts.retain(|host| host.host != *removed),
            }
        }
        edit_list(hosts, &[], self.host_add.iter().cloned());
    }

    fn mounts(&self, spec: &mut ServiceSpec) -> Result<()> {
        let cwd = std::env::current_dir().map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
        let mounts = &mut spec.container.mounts;
        mounts.retain(|mount| !self.mount_rm.contains(&mount.target));
        for text in &self.mount_add {
            let mount = mounts::parse_mount(text, &cwd).map_err(invalid("--mount-add", text))?;
            mounts.retain(|other| other.target != mount.target);
            mounts.push(mount);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use model::{FailureAction, Meta, ServiceId, ServiceKind, UpdateConfig, UpdateOrder};
    use std::time::Duration;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: UpdateArgs,
    }

    fn edited(spec: ServiceSpec, line: &str) -> Result<ServiceSpec> {
        let argv = ["update"].into_iter().chain(line.split_whitespace()).chain(["web"]);
        let args = TestCli::try_parse_from(argv).unwrap().args;
        args.edit(&Service::new(ServiceId::from_random(1), Meta::default(), spec, false))
    }

    #[test]
    fn no_flags_leave_spec_unchanged() {
        let mut spec = ServiceSpec::default();
        (spec.kind, spec.rollback) = (ServiceKind::Swarm(Default::default()), Some(Default::default()));
        assert_eq!(edited(spec.clone(), "").unwrap(), spec);
    }

    #[test]
    fn compose_services_reject_rolling_update_flags() {
        let compose_spec = edited(ServiceSpec::default(), "--env-add A=1").unwrap();
        assert_eq!((compose_spec.update_config(), compose_spec.rollback), (None, None));
        for flag in ["--update-delay 1s", "--rollback-delay 1s", "--update-parallelism 1"] {
            assert!(
                edited(compose_spec.clone(), flag).unwrap_err().to_string().contains("do not support rolling updates"),
                "{flag}"
            );
        }
    }

    #[test]
    fn rollback_conflicts_with_other_flags() {
        let check = |line: &str| TestCli::try_parse_from(line.split_whitespace()).unwrap().args.validate();
        check("update --rollback -q --timeout 1m web").unwrap();
        check("update --force --env-add A=1 web").unwrap();
        for flag in ["--env-add A=1", "--replicas 2", "--image web:2", "--force", "--update-delay 1s"] {
            assert!(check(&format!("update --rollback {flag} web")).is_err(), "{flag}");
        }
    }

    #[test]
    fn routes_are_edited_by_host_and_path() {
        let spec = edited(ServiceSpec::default(), "--route-add a.org:1 --route-add a.org/x:2 --route-add b.org:3");
        let spec = edited(spec.unwrap(), "--route-rm A.org/ --route-rm b.org:3 --route-add a.org/x:4").unwrap();
        assert_eq!(spec.routes, ["a.org/x:4".parse::<RouteSpec>().unwrap()]);
        assert!(edited(spec, "--route-rm a.org").is_err());
    }

    #[test]
    fn add_and_rm_flags_edit_lists() {
        let spec =
            edited(ServiceSpec::default(), "--env-add A=1 --env-add B=2 --label-add x=y --publish-add 80:80").unwrap();
        let spec = edited(spec, "--env-rm A --publish-rm 80 --constraint-add node.role==worker --force").unwrap();
        assert_eq!(spec.container.env.keys().collect::<Vec<_>>(), ["B"]);
        assert!(spec.ports.is_empty());
        assert!(spec.labels["x"] == "y");
        assert!(spec.force_update == 1);

        let spec = edited(spec, "--constraint-rm node.role==worker --cap-add NET_ADMIN").unwrap();
        assert!(spec.placement.constraints.is_empty());
        let spec = edited(spec, "--cap-drop NET_ADMIN").unwrap();
        assert!(spec.container.cap_add.is_empty());
        assert!(spec.container.cap_drop == ["NET_ADMIN"]);

        let spec = edited(spec, "--network-add back").unwrap();
        let spec = edited(spec, "--network-add front --network-rm back").unwrap();
        assert_eq!(spec.network.attachments()[0].network, "front");
    }

    #[test]
    fn update_and_rollback_flags_set_separate_configs() {
        let flags = "--update-parallelism 2 --update-delay 3s --update-monitor 4s --update-max-failure-ratio 0.25 \
                     --update-order start-first --update-failure-action continue";
        let config = UpdateConfig {
            parallelism: 2,
            delay: Duration::from_secs(3),
            failure_action: FailureAction::Continue,
            monitor: Duration::from_secs(4),
            max_failure_ratio: 250_000,
            progress_deadline: UpdateConfig::default().progress_deadline,
            canary: None,
            order: UpdateOrder::StartFirst,
        };

        let rolling = || ServiceSpec { kind: ServiceKind::Swarm(UpdateConfig::default()), ..ServiceSpec::default() };
        let with_update = edited(rolling(), flags).unwrap();
        assert_eq!((with_update.update_config(), with_update.rollback), (Some(config), Some(UpdateConfig::default())));
        let with_rollback = edited(rolling(), &flags.replace("--update", "--rollback")).unwrap();
        assert_eq!(
            (with_rollback.update_config(), with_rollback.rollback),
            (Some(UpdateConfig::default()), Some(config))
        );

        let invalid_args = ["update", "--rollback-failure-action", "rollback", "web"];
        assert!(TestCli::try_parse_from(invalid_args).is_err(), "a failed rollback cannot be rolled back");
    }

    #[test]
    fn flags_invalid_for_service_mode_are_rejected() {
        let global = ServiceSpec { mode: ServiceMode::Global, ..ServiceSpec::default() };
        assert!(edited(global, "--replicas 2").unwrap_err().to_string().contains("--replicas"));
        assert!(edited(ServiceSpec::default(), "--max-concurrent 2").unwrap_err().to_string().contains("concurrent"));
        let mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
        let job = ServiceSpec { mode, kind: ServiceKind::Swarm(UpdateConfig::default()), ..ServiceSpec::default() };
        assert!(
            edited(job, "--update-delay 1s").unwrap_err().to_string().contains("jobs do not support rolling updates")
        );
    }

    #[test]
    fn env_add_without_value_unsets_variable_until_it_is_set_or_removed() {
        let set = edited(ServiceSpec::default(), "--env-add NOBODYS=1").unwrap();
        let unset = edited(set.clone(), "--env-add NOBODYS").unwrap();
        assert_eq!((unset.container.env.len(), &unset.container.unset_env[..]), (0, &["NOBODYS".to_owned()][..]));
        assert_eq!(edited(unset.clone(), "--env-add NOBODYS=1").unwrap(), set);
        assert!(edited(unset, "--env-rm NOBODYS").unwrap().container.unset_env.is_empty());
    }

    #[test]
    fn log_opt_keeps_the_log_driver() {
        let spec = edited(ServiceSpec::default(), "--log-driver local").unwrap();
        let log = edited(spec, "--log-opt max-size=1m").unwrap().container.log;
        assert_eq!((log.driver, log.options.len()), (model::LogDriver::Local, 1));
    }
}
