//! Edits Docker's service spec with the flags of `orca service update`. The converter of the Engine API then gives the
//! result its meaning. `orca service create` is an update of an empty spec.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use docker_types::{convert, parse, round_trip, types};
use model::{Constraint, HostEntry, PortSpec, RouteSpec, ServiceSpec, Ulimit};

use super::args::{Argv, CommonFlags, CreateArgs};
use crate::error::{Error, Result};
use crate::opts::{flags, invalid, service_flags};

/// Arguments of `orca service update`.
#[derive(Debug, Default, PartialEq, clap::Args)]
pub struct UpdateArgs {
    #[command(flatten)]
    pub common: CommonFlags,
    /// Remove the schedule of a job, which then runs once
    #[arg(long, conflicts_with = "schedule")]
    schedule_rm: bool,
    /// Arguments for the service's command
    #[arg(long, value_name = "COMMAND", value_parser = service_flags::argv, allow_hyphen_values = true)]
    args: Option<Argv>,
    /// Add Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Mount a config, or change its mount
    #[arg(long, value_name = "CONFIG", value_parser = service_flags::config)]
    config_add: Vec<types::ConfigFileReference>,
    /// Stop mounting a config
    #[arg(long, value_name = "NAME")]
    config_rm: Vec<String>,
    /// Add a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_add: Vec<Constraint>,
    /// Remove a placement constraint
    #[arg(long, value_name = "CONSTRAINT")]
    constraint_rm: Vec<Constraint>,
    /// Set a label on the containers
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::any_label())]
    container_label_add: Vec<String>,
    /// Remove the containers' label with this key
    #[arg(long, value_name = "KEY")]
    container_label_rm: Vec<String>,
    /// Also use this DNS server
    #[arg(long, value_name = "ADDRESS")]
    dns_add: Vec<model::NameServer>,
    /// Stop using this DNS server
    #[arg(long, value_name = "ADDRESS")]
    dns_rm: Vec<model::NameServer>,
    /// Add a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_add: Vec<String>,
    /// Remove a DNS option
    #[arg(long, value_name = "OPTION")]
    dns_option_rm: Vec<String>,
    /// Also use this DNS search domain
    #[arg(long, value_name = "DOMAIN", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    dns_search_add: Vec<String>,
    /// Stop using this DNS search domain
    #[arg(long, value_name = "DOMAIN")]
    dns_search_rm: Vec<String>,
    /// Set an environment variable
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::any_text())]
    env_add: Vec<String>,
    /// Remove an environment variable
    #[arg(long, value_name = "KEY")]
    env_rm: Vec<String>,
    /// Replace the tasks even if nothing has changed
    #[arg(long)]
    force: bool,
    /// Add or update a generic resource reservation
    #[arg(long, value_name = "KIND=COUNT", value_parser = service_flags::generic)]
    generic_resource_add: Vec<(String, u64)>,
    /// Remove a generic resource reservation
    #[arg(long, value_name = "KIND")]
    generic_resource_rm: Vec<String>,
    /// Add the process to a supplementary group
    #[arg(long, value_name = "GROUP")]
    group_add: Vec<String>,
    /// Take the process out of a supplementary group
    #[arg(long, value_name = "GROUP")]
    group_rm: Vec<String>,
    /// Add an entry to /etc/hosts (host:ip)
    #[arg(long, value_name = "HOST:ADDRESS", value_parser = flags::extra_host)]
    host_add: Vec<HostEntry>,
    /// Remove an entry from /etc/hosts (host:ip)
    #[arg(long, value_name = "HOST:ADDRESS")]
    host_rm: Vec<String>,
    /// Image to run
    #[arg(long)]
    pub(super) image: Option<String>,
    /// Apply the image and the other container flags to this sidecar or init step
    #[arg(long, value_name = "NAME")]
    pub(super) member: Option<String>,
    /// Set a label on the service
    #[arg(long, value_name = "KEY[=VALUE]", value_parser = flags::any_label())]
    label_add: Vec<String>,
    /// Remove the service's label with this key
    #[arg(long, value_name = "KEY")]
    label_rm: Vec<String>,
    /// Add a mount, or replace the one with the same target
    #[arg(long, value_name = "MOUNT")]
    mount_add: Vec<String>,
    /// Remove the mount at this target
    #[arg(long, value_name = "TARGET")]
    mount_rm: Vec<String>,
    /// Add a network
    #[arg(long, value_name = "NETWORK", value_parser = service_flags::network)]
    network_add: Vec<types::NetworkAttachmentConfig>,
    /// Remove a network
    #[arg(long, value_name = "NAME")]
    pub(super) network_rm: Vec<String>,
    /// Add a placement preference
    #[arg(long, value_name = "PREFERENCE", value_parser = service_flags::preference)]
    placement_pref_add: Vec<types::PlacementPreference>,
    /// Remove a placement preference
    #[arg(long, value_name = "PREFERENCE", value_parser = service_flags::preference)]
    placement_pref_rm: Vec<types::PlacementPreference>,
    /// Publish a port, or change how it is published
    #[arg(long, value_name = "PORT")]
    publish_add: Vec<String>,
    /// Stop publishing this target port
    #[arg(long, value_name = "TARGET[/PROTOCOL]")]
    publish_rm: Vec<String>,
    /// Roll back to the previous specification
    #[arg(long = "rollback")]
    pub rollback_to_previous: bool,
    /// Add or replace an HTTP route: HOST[/PATH]:PORT, or host=,target=,path=,tls=,…
    #[arg(long, value_name = "ROUTE")]
    pub route_add: Vec<RouteSpec>,
    /// Remove an HTTP route
    #[arg(long, value_name = "HOST[/PATH]")]
    route_rm: Vec<String>,
    /// Add or replace an endpoint: name=NAME,port=PORT:TARGET,headless=,…
    #[arg(long, value_name = "ENDPOINT")]
    endpoint_add: Vec<model::NamedEndpoint>,
    /// Remove the endpoint that has this name
    #[arg(long, value_name = "NAME")]
    endpoint_rm: Vec<String>,
    /// Mount a secret, or change its mount
    #[arg(long, value_name = "SECRET", value_parser = service_flags::secret)]
    secret_add: Vec<types::SecretReference>,
    /// Remove a secret
    #[arg(long, value_name = "NAME")]
    secret_rm: Vec<String>,
    /// Set a kernel parameter
    #[arg(long, value_name = "KEY=VALUE")]
    sysctl_add: Vec<String>,
    /// Remove a sysctl option
    #[arg(long, value_name = "KEY")]
    sysctl_rm: Vec<String>,
    /// Set a ulimit
    #[arg(long, value_name = "LIMIT", value_parser = flags::ulimit)]
    ulimit_add: Vec<(String, Ulimit)>,
    /// Remove a ulimit option
    #[arg(long, value_name = "NAME")]
    ulimit_rm: Vec<String>,
    #[command(flatten)]
    volumes_rm: super::volume_flags::VolumePolicyRemovals,
    /// Service name or ID
    pub service: String,
    /// Whether the flags are those of `service create`, whose names have no `-add`.
    #[arg(skip)]
    is_new: bool,
}

/// Returns the normalized `names` that are not in `removed`.
fn capabilities_without(names: &[String], removed: &[String]) -> Vec<String> {
    let removed = flags::capabilities(removed);
    flags::capabilities(names).into_iter().filter(|name| !removed.contains(name)).collect()
}

/// Like [`invalid`], with the exit code for a value that Docker's flag parser rejects.
fn malformed(flag: &'static str, value: &str) -> impl FnOnce(parse::ValueError) -> Error {
    let to_error = invalid(flag, value);
    move |reason| to_error(reason).with_exit_code(crate::compat::BAD_FLAG)
}

/// Joins two lists of normalized capabilities. `RESET` discards the `kept` ones, and `ALL` replaces the other names.
fn join_capabilities(mut kept: Vec<String>, given: Vec<String>) -> Vec<String> {
    let reset = ["CAP_RESET".to_owned()];
    if given.contains(&reset[0]) {
        kept.clear();
    }

    let names = capabilities_without(&[kept, given].concat(), &reset);
    if names.iter().any(|name| name == "ALL") { vec!["ALL".into()] } else { names }
}

/// Removes the keys in `removed`, then inserts or overwrites the entries of `added`.
fn edit_map<T>(map: &mut BTreeMap<String, T>, removed: &[String], added: impl IntoIterator<Item = (String, T)>) {
    map.retain(|key, _| !removed.contains(key));
    map.extend(added);
}

/// Appends `added` in place of the items that have the same key. The server rejects conflicts within `added`.
fn replace_by<T: Clone, K: Ord>(items: &mut Vec<T>, added: &[T], key: impl Fn(&T) -> K) {
    let keys: BTreeSet<K> = added.iter().map(&key).collect();
    items.retain(|item| !keys.contains(&key(item)));
    items.extend_from_slice(added);
}

impl CreateArgs {
    /// Builds the spec of the service that these flags describe.
    pub fn spec(self, name: String) -> Result<ServiceSpec> {
        let common = self.common;
        let mode = service_flags::mode(&self.mode, common.replicas, common.max_concurrent);
        let mode = mode.map_err(invalid("--mode", &self.mode))?;

        let has_schedule_label = flags::labels(&self.label).contains_key(model::setting_label::SCHEDULE);
        let mode = if has_schedule_label { mode.to_job() } else { mode };

        let mut argv = self.image_and_command.into_iter();
        let mut empty = types::ServiceSpec { name, ..types::ServiceSpec::default() };
        empty.task_template.container_spec.image = argv.next().unwrap_or_default();
        // A scheduled job is retried only on request.
        if (has_schedule_label || common.schedule.schedule.is_some()) && common.restart_max_attempts.is_none() {
            empty.task_template.restart_policy.condition = "none".into();
        }
        let empty = parse::service::service_spec(&empty, &[], &mut Vec::new())?;

        let update = UpdateArgs {
            common,
            args: Some(argv.collect()),
            cap_add: self.cap_add,
            cap_drop: self.cap_drop,
            env_add: flags::env_entries(&flags::env_files(&self.env_file)?, &self.env, flags::variable),
            config_add: self.config,
            constraint_add: self.constraint,
            container_label_add: self.container_label,
            dns_add: self.dns,
            dns_option_add: self.dns_option,
            dns_search_add: self.dns_search,
            generic_resource_add: self.generic_resource,
            group_add: self.group,
            host_add: self.host,
            label_add: self.label,
            mount_add: self.mount,
            network_add: self.network,
            placement_pref_add: self.placement_pref,
            publish_add: self.publish,
            secret_add: self.secret,
            sysctl_add: self.sysctl,
            ulimit_add: self.ulimit,
            is_new: true,
            ..UpdateArgs::default()
        };

        let mut spec = update.edit(&ServiceSpec { mode, ..empty })?;
        spec.routes = self.route;
        spec.endpoints = self.endpoint;
        spec.apply_labels().map_err(parse::ValueError::from)?;
        Ok(spec)
    }
}

impl UpdateArgs {
    /// Rejects `--rollback` in combination with flags that change the service, as Docker does. A rollback restores the
    /// entire previous spec.
    pub fn validate(&self) -> Result<()> {
        let wait = self.common.wait.clone();
        let service = self.service.clone();
        let rollback_only = Self {
            common: CommonFlags { wait, allow_public: self.common.allow_public, ..CommonFlags::default() },
            rollback_to_previous: true,
            service,
            ..Self::default()
        };

        match self.rollback_to_previous && *self != rollback_only {
            true => Err(invalid("--rollback", "")("other flags may not be combined with --rollback".into())),
            false => Ok(()),
        }
    }

    /// Returns `current` with these flags applied, and prints the converter's warnings.
    pub fn edit(&self, current: &ServiceSpec) -> Result<ServiceSpec> {
        let mut given = convert::service_spec(current, &[]);
        edit_map(&mut given.labels, &self.label_rm, flags::labels(&self.label_add));
        self.mode(&mut given.mode, current.mode.as_str())?;
        let port_ranges = self.ports(&mut given.endpoint_spec.ports)?;
        self.networks(&mut given.task_template.networks, current);
        self.task(&mut given.task_template)?;
        self.common.apply(&mut given)?;

        let mut warnings = Vec::new();
        let mut spec = round_trip::accept(&given, Some(current), &[], &mut warnings)?;
        warnings.iter().for_each(|warning| crate::output::options::warn(warning));

        // The merge ignores a grace period that equals the default, but a flag makes it explicit.
        spec.container.stop_grace_period = self.common.stop_grace_period.or(spec.container.stop_grace_period);
        self.edit_list(&mut spec.ports, &[], port_ranges);
        self.edit_list(&mut spec.placement.constraints, &self.constraint_rm, self.constraint_add.iter().cloned());
        spec.schedule.take_if(|_| self.schedule_rm);
        spec.routes = self.routes(spec.routes)?;
        self.endpoints(&mut spec.endpoints)?;
        self.volumes_rm.apply(&mut spec, current)?;
        self.common.apply_extensions(&mut spec, current)?;
        spec.check_labels_applied().map_err(parse::ValueError::from)?;
        spec.normalize_job_restart();
        Ok(spec)
    }

    /// Removes the items in `removed`, then appends `added`. Only an update skips duplicates.
    fn edit_list<T: PartialEq>(&self, items: &mut Vec<T>, removed: &[T], added: impl IntoIterator<Item = T>) {
        items.retain(|item| !removed.contains(item));
        for item in added {
            if self.is_new || !items.contains(&item) {
                items.push(item);
            }
        }
    }

    fn mode(&self, mode: &mut types::ServiceMode, name: &str) -> Result<()> {
        let replicas = self.common.replicas;
        let concurrent = self.common.max_concurrent;

        if let Some(job) = &mut mode.replicated_job {
            job.max_concurrent = concurrent.or(job.max_concurrent);
            job.total_completions = replicas.or(job.total_completions);
        } else if let Some(size) = mode.replicated.as_mut().filter(|_| concurrent.is_none()) {
            size.replicas = replicas.or(size.replicas);
        } else if let Some(count) = concurrent.or(replicas) {
            let flag = if concurrent.is_some() { "--max-concurrent" } else { "--replicas" };
            return Err(invalid(flag, &count.to_string())(format!("not valid for a service in {name} mode").into()));
        }
        Ok(())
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

    fn endpoints(&self, endpoints: &mut Vec<model::NamedEndpoint>) -> Result<()> {
        for name in &self.endpoint_rm {
            let index = endpoints.iter().position(|it| it.names.contains(&name.to_ascii_lowercase()));
            let reason = "the service has no such endpoint: see `orca service inspect --pretty SERVICE`".into();
            endpoints.remove(index.ok_or_else(|| Error::Flag {
                flag: "--endpoint-rm",
                value: name.clone(),
                reason,
            })?);
        }

        for added in &self.endpoint_add {
            match endpoints.iter_mut().find(|it| it.name() == added.name()) {
                Some(known) => known.clone_from(added),
                None => endpoints.push(added.clone()),
            }
        }
        Ok(())
    }

    /// Edits `ports`, and returns the added ports that are chosen from a range, which Docker's format cannot express.
    fn ports(&self, ports: &mut Vec<types::EndpointPortConfig>) -> Result<Vec<PortSpec>> {
        let key =
            |port: &types::EndpointPortConfig| (port.target_port, port.protocol.clone(), port.publish_mode.clone());
        for text in &self.publish_rm {
            let removed = service_flags::publish(text).map_err(malformed("--publish-rm", text))?;
            let removed = BTreeSet::from_iter(removed.iter().map(|port| key(&convert::port(port))));
            ports.retain(|port| !removed.contains(&key(port)));
        }

        let flag = if self.is_new { "--publish" } else { "--publish-add" };
        let mut added: Vec<PortSpec> = Vec::new();
        for text in &self.publish_add {
            added.extend(service_flags::publish(text).map_err(malformed(flag, text))?);
            model::check_port_count(added.len()).map_err(|error| malformed(flag, text)(error.to_string().into()))?;
        }

        let (ranges, plain): (Vec<PortSpec>, _) = added.into_iter().partition(|port| port.choose_from.is_some());
        let plain: Vec<_> = plain.iter().map(convert::port).collect();
        replace_by(ports, &plain, |port| {
            let dynamic = port.published_port.is_none().then(|| (port.target_port, port.publish_mode.clone()));
            (port.published_port, port.protocol.clone(), dynamic)
        });
        Ok(ranges)
    }

    fn networks(&self, networks: &mut Vec<types::NetworkAttachmentConfig>, current: &ServiceSpec) {
        // Docker's format omits the default network, on which an existing service stays.
        if let [only] = current.network.attachments()
            && networks.is_empty()
            && !self.is_new
            && !self.network_add.is_empty()
        {
            networks.push(types::NetworkAttachmentConfig { target: only.network.clone(), ..Default::default() });
        }

        networks.retain(|it| !self.network_rm.contains(&it.target));
        networks.retain(|it| it.target != "none" || self.network_add.is_empty());
        replace_by(networks, &self.network_add, |it| it.target.clone());
    }

    fn task(&self, task: &mut types::TaskSpec) -> Result<()> {
        task.force_update = task.force_update.wrapping_add(u64::from(self.force));

        let placement = &mut task.placement;
        self.edit_list(&mut placement.preferences, &self.placement_pref_rm, self.placement_pref_add.iter().cloned());

        let generic = &mut task.resources.reservations.generic_resources;
        for kind in &self.generic_resource_rm {
            let index = generic.iter().position(|it| it.discrete_resource_spec.iter().any(|count| count.kind == *kind));
            let index =
                index.ok_or_else(|| invalid("--generic-resource-rm", kind)("the service reserves none".into()))?;
            generic.remove(index);
        }

        let mut kinds = BTreeSet::new();
        if let Some((kind, _)) = self.generic_resource_add.iter().find(|(kind, _)| !kinds.insert(kind.clone())) {
            let flag = if self.is_new { "--generic-resource" } else { "--generic-resource-add" };
            return Err(invalid(flag, kind)("the kind is given more than once".into()));
        }
        generic.extend(convert::generic_resources(&self.generic_resource_add.iter().cloned().collect()));

        self.container(&mut task.container_spec);
        self.files(&mut task.container_spec)
    }

    fn container(&self, container: &mut types::ContainerSpec) {
        if let Some(image) = &self.image {
            container.image.clone_from(image);
        }
        if let Some(args) = &self.args {
            container.args.clone_from(args);
        }

        // In these lists, the last entry for a name applies.
        container.env.retain(|entry| !self.env_rm.contains(&parse::key_value(entry).0));
        container.env.extend(flags::env_entries(&[], &self.env_add, flags::variable));
        container.ulimits.retain(|limit| !self.ulimit_rm.contains(&limit.name));
        container.ulimits.extend(convert::ulimits(&self.ulimit_add.iter().cloned().collect()));

        edit_map(&mut container.labels, &self.container_label_rm, flags::labels(&self.container_label_add));
        let removed = Vec::from_iter(self.sysctl_rm.iter().map(|entry| parse::key_value(entry).0));
        edit_map(&mut container.sysctls, &removed, flags::labels(&self.sysctl_add));
        self.edit_list(&mut container.groups, &self.group_rm, self.group_add.iter().cloned());

        let dns = &mut container.dns_config;
        self.edit_list(&mut dns.nameservers, &self.dns_rm, self.dns_add.iter().cloned());
        self.edit_list(&mut dns.options, &self.dns_option_rm, self.dns_option_add.iter().cloned());
        self.edit_list(&mut dns.search, &self.dns_search_rm, self.dns_search_add.iter().cloned());

        // Adding a dropped capability only cancels the drop, and vice versa. If both flags name it, it is added.
        if !self.cap_add.is_empty() || !self.cap_drop.is_empty() {
            let to_add = capabilities_without(&self.cap_add, &["RESET".into()]);
            let to_drop = capabilities_without(&self.cap_drop, &to_add);
            let added = capabilities_without(&self.cap_add, &container.capability_drop);
            let dropped = capabilities_without(&to_drop, &container.capability_add);

            let kept = capabilities_without(&container.capability_add, &to_drop);
            container.capability_add = join_capabilities(kept, added);
            let kept = capabilities_without(&container.capability_drop, &self.cap_add);
            container.capability_drop = join_capabilities(kept, dropped);
        }

        for removed in &self.host_rm {
            match flags::extra_host(removed) {
                Ok(entry) => container.hosts.retain(|line| *line != convert::host_line(&entry)),
                Err(_) => container.hosts.retain(|line| line.split(' ').nth(1) != Some(removed.as_str())),
            }
        }
        self.edit_list(&mut container.hosts, &[], self.host_add.iter().map(convert::host_line));
    }

    fn files(&self, container: &mut types::ContainerSpec) -> Result<()> {
        container.secrets.retain(|it| !self.secret_rm.contains(&it.secret_name));
        replace_by(&mut container.secrets, &self.secret_add, |it| Path::new("/run/secrets").join(&it.file.name));
        container.configs.retain(|it| !self.config_rm.contains(&it.config_name));
        replace_by(&mut container.configs, &self.config_add, |it| Path::new("/").join(&it.file.name));

        let cwd = sys::path::working_dir().unwrap_or_default();
        let flag = if self.is_new { "--mount" } else { "--mount-add" };
        let added = self.mount_add.iter().map(|text| parse::mount_flag(text, &cwd).map_err(malformed(flag, text)));
        let added = added.collect::<Result<Vec<_>>>()?;
        container.mounts.retain(|mount| !self.mount_rm.contains(&mount.target));
        replace_by(&mut container.mounts, &added, |mount| mount.target.clone());
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;
    use model::{FailureAction, ServiceKind, ServiceMode, UpdateConfig, UpdateOrder};
    use std::time::Duration;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: UpdateArgs,
    }

    fn edited(mut spec: ServiceSpec, line: &str) -> Result<ServiceSpec> {
        let argv = ["update"].into_iter().chain(line.split_whitespace()).chain(["web"]);
        let args = TestCli::try_parse_from(argv).unwrap().args;
        spec.container.image = "web".into();
        args.edit(&spec)
    }

    #[test]
    fn monitor_period_of_zero_survives_other_changes() {
        let spec = ServiceSpec { kind: ServiceKind::Swarm(UpdateConfig::default()), ..ServiceSpec::default() };
        let spec = edited(spec, "--update-monitor 0s --rollback-monitor 0s").unwrap();
        let spec = edited(spec, "--update-delay 1s --rollback-delay 1s").unwrap();
        assert_eq!(spec.update_config().unwrap().monitor, Duration::ZERO);
        assert_eq!(spec.rollback.unwrap().monitor, Duration::ZERO);
    }

    #[test]
    fn no_flags_leave_spec_unchanged() {
        let mut spec = ServiceSpec::default();
        (spec.kind, spec.rollback) = (ServiceKind::Swarm(Default::default()), Some(Default::default()));
        spec.container.image = "web".into();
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
    fn flags_cannot_change_what_a_label_sets() {
        let spec = edited(ServiceSpec::default(), "--label-add io.orca.route=a.org:1").unwrap();
        for flags in ["--route-rm a.org", "--route-add a.org:2"] {
            let error = edited(spec.clone(), flags).unwrap_err().to_string();
            assert!(error.contains("label io.orca.route"), "{error}");
        }

        let spec = edited(spec, "--label-rm io.orca.route --route-add a.org:2").unwrap();
        assert_eq!(spec.routes, ["a.org:2".parse::<RouteSpec>().unwrap()]);
    }

    #[test]
    fn volume_policies_are_edited_setting_by_setting() {
        let plain = edited(ServiceSpec::default(), "--mount-add source=data,target=/d").unwrap();
        let spec = edited(plain.clone(), "--volume-backup target=a --volume-standby volume=data").unwrap();
        let spec = edited(spec, "--volume-backup schedule=@hourly").unwrap();

        let backup = model::BackupPolicy { schedule: "@hourly".into(), ..model::BackupPolicy::new("a") };
        assert_eq!(spec.volume_policies["data"].backup, Some(backup));
        assert!(!plain.needs_recreate(&spec));

        assert!(edited(spec.clone(), "--volume-backup-rm other").is_err());
        assert!(edited(spec.clone(), "--mount-rm /d").unwrap().volume_policies.is_empty());
        assert_eq!(edited(spec, "--volume-backup-rm data --volume-standby-rm data").unwrap(), plain);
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
        let spec = edited(spec, "--cap-drop net_admin").unwrap();
        assert!(spec.container.cap_add.is_empty());
        assert!(spec.container.cap_drop.is_empty());
        let spec = edited(spec, "--cap-drop net_admin").unwrap();
        assert!(spec.container.cap_drop == ["CAP_NET_ADMIN"]);
        let spec = edited(spec, "--cap-drop reset --cap-add reset").unwrap();
        assert!(spec.container.cap_drop.is_empty());

        let spec = edited(spec, "--network-add back").unwrap();
        let spec = edited(spec, "--network-add front --network-rm back").unwrap();
        assert_eq!(spec.network.attachments()[0].network, "front");
    }

    #[test]
    fn publish_rm_matches_target_protocol_and_mode() {
        let spec =
            edited(ServiceSpec::default(), "--publish-add 80-81:80-81 --publish-add target=82,mode=host").unwrap();
        for (removed, left) in [("82", 3), ("80/udp", 3), ("target=82,mode=host", 2), ("80-82", 1)] {
            let spec = edited(spec.clone(), &format!("--publish-rm {removed}")).unwrap();
            assert_eq!(spec.ports.len(), left, "{removed}");
        }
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
            tolerate_restarts: false,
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
