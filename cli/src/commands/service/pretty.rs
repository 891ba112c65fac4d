//! `orca service inspect --pretty`.

use std::fmt::Write;
use std::time::Duration;

use docker_types::convert;
use docker_types::types::{HealthConfig, TaskSpec};
use model::{EndpointMode, PublishMode, Service, ServiceMode, UpdateConfig};

use crate::clock;
use crate::output::human;
use crate::output::schedule::duration;

/// Formats a service in Docker's human-readable layout.
pub fn pretty(service: &Service) -> String {
    let spec = &service.spec;
    let task = convert::service_spec(spec, &[]).task_template;
    let labels = human::label_section("Labels", " ", &spec.labels);
    let mut text = format!("\nID:\t\t{}\nName:\t\t{}\n{labels}", service.id, spec.name);
    let mut line = |words: &str, value: &str| {
        let _ = writeln!(text, "{words}{value}");
    };

    let (mode_name, counts) = match spec.mode {
        ServiceMode::Replicated { replicas } => ("Replicated", vec![format!(" Replicas:\t{replicas}")]),
        ServiceMode::Global => ("Global", Vec::new()),
        ServiceMode::ReplicatedJob { max_concurrent, total_completions } => (
            "Replicated Job",
            vec![format!(" Max Concurrent:\t{max_concurrent}"), format!(" Total Completions:\t{total_completions}")],
        ),
        ServiceMode::GlobalJob => ("Global Job", Vec::new()),
    };

    line("Service Mode:\t", mode_name);
    counts.iter().for_each(|count| line(count, ""));
    crate::output::schedule::details(service, clock::now()).iter().for_each(|text| line(text, ""));
    if let Some(autoscale) = spec.autoscale {
        line(" Autoscale:\t", &autoscale.to_string());
    }
    if spec.ordered {
        line(" Ordered:\t", "true");
    }
    if let Some(minimum) = spec.min_available {
        line(" Min available:\t", &minimum.to_string());
    }
    if spec.singleton {
        line(" Singleton:\t", "at most one container at a time");
    }

    if let Some(update) = &service.update {
        line("UpdateStatus:", "");
        line(" State:\t\t", update.state.as_str());
        line(" Started:\t", &human::ago(update.started_at, clock::now()));
        if update.completed_at.is_set() {
            line(" Completed:\t", &human::ago(update.completed_at, clock::now()));
        }
        line(" Message:\t", &update.message);
        explain::canary::report(service).iter().flat_map(|it| it.lines()).for_each(|text| line(" ", text));
    }

    line("Placement:", "");
    let placement = &spec.placement;
    if !placement.constraints.is_empty() {
        let constraints: Vec<String> = placement.constraints.iter().map(ToString::to_string).collect();
        line(" Constraints:\t", &format!("[{}]", constraints.join(" ")));
    }

    if !placement.preferences.is_empty() {
        let spread: Vec<String> = placement.preferences.iter().map(|over| format!("spread={over}")).collect();
        line(" Preferences:   ", &format!("[{}]", spread.join(" ")));
    }

    for rule in &placement.anti_affinity {
        line(" Anti-affinity:\t", &rule.to_string());
    }

    if placement.max_replicas > 0 {
        line(" Max Replicas Per Node:   ", &placement.max_replicas.to_string());
    }

    for (title, config) in [("Update", spec.update_config()), ("Rollback", spec.rollback)] {
        if let Some(config) = config.filter(|_| !spec.mode.is_job()) {
            line(title, "Config:");
            update_config(title, spec.with_default_order(config)).iter().for_each(|words| line(" ", words));
            if let Some(settings) = config.canary.and(explain::canary::settings(spec)) {
                line(" Canary:\t", &settings);
            }
        }
    }

    line("ContainerSpec:", "");
    container(service).iter().for_each(|words| line(" ", words));
    container_sections(&task).iter().for_each(|words| line(words, ""));
    line("Resources:", "");
    resources(service).iter().for_each(|words| line(" ", words));
    super::members::pretty(spec).iter().for_each(|words| line(words, ""));
    let networks: Vec<&str> = task.networks.iter().map(|attachment| attachment.target.as_str()).collect();
    if !networks.is_empty() {
        line("Networks: ", &networks.join(" "));
    }

    line("Endpoint Mode:\t", if spec.endpoint_mode == EndpointMode::Vip { "vip" } else { "dnsrr" });
    let ports = if service.endpoint.ports.is_empty() { &spec.ports } else { &service.endpoint.ports };
    if !ports.is_empty() {
        line("Ports:", "");
    }

    for port in ports {
        line(" PublishedPort = ", &port.published.unwrap_or_default().to_string());
        line("  Protocol = ", &port.protocol.to_string());
        line("  TargetPort = ", &port.target.to_string());
        line("  PublishMode = ", if port.mode == PublishMode::Host { "host" } else { "ingress" });
    }

    healthcheck(&task.container_spec.healthcheck).iter().for_each(|words| line(words, ""));
    for (kind, probe) in &spec.container.probes {
        line(&format!("Probe ({kind}):\t"), &probe.to_string());
    }
    hooks(&spec.container).for_each(|words| line(&words, ""));

    if !spec.routes.is_empty() {
        line("Routes:", "");
        spec.routes.iter().flat_map(route).for_each(|words| line(" ", &words));
    }

    if !spec.endpoints.is_empty() {
        line("Endpoints:", "");
        spec.endpoints.iter().for_each(|endpoint| line(" ", &endpoint.to_string()));
    }

    for (volume, policy) in service.volume_policies() {
        line("Volume:\t\t", volume);
        for (attribute, settings) in policy.sections() {
            line(" ", &format!("{attribute}:"));
            settings.iter().for_each(|(key, value)| line("  ", &format!("{key} = {}", value.replace('\n', "\n    "))));
        }
    }
    text + "\n"
}

fn hooks(container: &model::ContainerSpec) -> impl Iterator<Item = String> {
    let describe = |hook: &model::Hook| match &hook.builtin {
        None => hook.command.join(" "),
        Some(model::BuiltinHook::Sleep(time)) => format!("sleep={}", duration(*time)),
        Some(model::BuiltinHook::Http(http)) => model::ProbeTest::Http(http.clone()).to_string(),
    };

    let phases = [("post_start", &container.post_start), ("pre_stop", &container.pre_stop)].into_iter();
    phases.flat_map(move |(phase, hooks)| hooks.iter().map(move |hook| format!("Hook ({phase}):\t{}", describe(hook))))
}

fn route(route: &model::RouteSpec) -> Vec<String> {
    let flag = |is_set: bool| is_set.then(|| "true".to_owned());
    let tls = match &route.tls {
        model::RouteTls::Secrets { certificate, key } => format!("certificate {certificate}, key {key}"),
        other => other.as_str().to_owned(),
    };
    let ranges: Vec<String> = route.allow.iter().map(ToString::to_string).collect();
    let options = &route.options;
    let settings = [
        ("TargetPort", route.redirect.is_none().then(|| format!("{} ({})", route.target, route.protocol))),
        ("Redirect", route.redirect.clone()),
        ("TLS", Some(tls)),
        ("StripPath", flag(route.strip_path)),
        ("AllowHTTP", flag(route.allow_http)),
        ("BasicAuth", route.basic_auth.clone()),
        ("Allow", (!ranges.is_empty()).then(|| ranges.join(" "))),
        ("StickyCookie", route.sticky_cookie.clone()),
        ("ConnectTimeout", route.connect_timeout.map(|it| format!("{it:?}"))),
        ("ResponseTimeout", route.response_timeout.map(|it| format!("{it:?}"))),
        ("MaxBodySize", route.max_body_size.map(human::binary_size)),
        ("Compress", flag(options.compress)),
        ("RateLimit", options.rate_limit.map(|it| it.to_string())),
        ("RateBurst", options.rate_burst.map(|it| it.to_string())),
        ("RequestBuffer", options.request_buffer.map(human::binary_size)),
        ("BackendCA", options.backend_ca.clone()),
        ("BackendName", options.backend_name.clone()),
        ("BackendInsecure", flag(options.backend_insecure)),
        ("MaintenancePage", options.maintenance_page.clone()),
        ("AnswersForwardAuth", options.answers_forward_auth.clone()),
        ("ForwardAuth", options.forward_auth.as_ref().map(ToString::to_string)),
    ];

    let copied = options.forward_auth_headers.iter().map(|name| format!(" ForwardAuthHeader = {name}"));
    let set = options.response_headers.iter().map(|(name, value)| format!(" ResponseHeader = {name}: {value}"));
    let removed = options.remove_response_headers.iter().map(|name| format!(" RemoveResponseHeader = {name}"));

    let given = settings.into_iter().filter_map(|(name, value)| Some(format!(" {name} = {}", value?)));
    [route.name()].into_iter().chain(given).chain(copied).chain(set).chain(removed).collect()
}

fn update_config(title: &str, config: UpdateConfig) -> Vec<String> {
    let mut lines = vec![format!("Parallelism:\t{}", config.parallelism)];
    if !config.delay.is_zero() {
        lines.push(format!("Delay:\t\t{}", duration(config.delay)));
    }

    lines.push(format!("On failure:\t{}", config.failure_action));
    lines.push(format!("Monitoring Period: {}", duration(config.monitor)));
    lines.push(format!("Max failure ratio: {}", f64::from(config.max_failure_ratio) / 1e6));
    let order = if config.canary.is_some() { model::UpdateOrder::StartFirst } else { config.order };
    let label = format!("{title} order:");
    lines.push(format!("{label:<19}{order}"));
    if config.tolerate_restarts {
        lines.push("Tolerate restarts: true".into());
    }
    if config.progress_deadline != UpdateConfig::default().progress_deadline {
        lines.push(format!("Progress deadline: {:?}", config.progress_deadline));
    }
    lines
}

fn container(service: &Service) -> Vec<String> {
    let container = &service.spec.container;
    let mut lines = vec![format!("Image:\t\t{}", container.image)];
    let mut words = |title: &str, words: &[String]| {
        if !words.is_empty() {
            lines.push(format!("{title}:\t\t{}", words.join(" ")));
        }
    };

    words("Command", container.entrypoint.as_deref().unwrap_or_default());
    words("Args", container.command.as_deref().unwrap_or_default());
    words("Env", &container.env.iter().map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>());
    words("Dir", container.working_dir.as_slice());
    lines.push(format!("Init:\t\t{}", container.init));
    lines.extend(container.user.iter().map(|user| format!("User: {user}")));
    lines
}

/// Returns the sections between the container and its resources, without the empty ones.
fn container_sections(task: &TaskSpec) -> Vec<String> {
    let container = &task.container_spec;
    let mut lines = Vec::new();
    let mut section = |title: &str, entries: Vec<String>| {
        if !entries.is_empty() {
            lines.push(format!("{title}:\n {}", entries.join("\n ")));
        }
    };

    let capabilities = [("Add", &container.capability_add), ("Drop", &container.capability_drop)];
    let capabilities = capabilities.into_iter().filter(|(_, names)| !names.is_empty());
    section("Capabilities", capabilities.map(|(change, names)| format!("{change}: {}", names.join(", "))).collect());
    section("SysCtls", container.sysctls.iter().map(|(key, value)| format!("{key}: {value}")).collect());
    section("Ulimits", container.ulimits.iter().map(|it| format!("{}: {}:{}", it.name, it.soft, it.hard)).collect());

    let file = |target: &str, source: &str| format!("Target:\t{target}\n  Source:\t{source}");
    let mounts = container
        .mounts
        .iter()
        .map(|it| format!("{}\n  ReadOnly:\t{}\n  Type:\t\t{}", file(&it.target, &it.source), it.read_only, it.kind));
    section("Mounts", mounts.collect());
    section("Configs", container.configs.iter().map(|it| file(&it.file.name, &it.config_name)).collect());
    section("Secrets", container.secrets.iter().map(|it| file(&it.file.name, &it.secret_name)).collect());

    if let Some(driver) = &task.log_driver {
        lines.push("Log Driver:".to_owned());
        lines.extend((!driver.name.is_empty()).then(|| format!(" Name:\t\t{}", driver.name)));
        lines.extend((!driver.options.is_empty()).then(|| " LogOpts:".to_owned()));
        lines.extend(driver.options.iter().map(|(key, value)| format!("  {key}:       {value}")));
        lines.push(String::new());
    }
    lines
}

fn healthcheck(check: &HealthConfig) -> Vec<String> {
    if *check == HealthConfig::default() {
        return Vec::new();
    }

    let time = |nanos: Option<u64>| duration(Duration::from_nanos(nanos.unwrap_or(0)));
    let mut lines = vec![
        " Healthcheck:".to_owned(),
        format!("  Interval = {}", time(check.interval)),
        format!("  Retries = {}", check.retries.unwrap_or(0)),
        format!("  StartPeriod =\t{}", time(check.start_period)),
        format!("  Timeout =\t{}", time(check.timeout)),
    ];
    lines.extend((!check.test.is_empty()).then(|| "  Tests:".to_owned()));
    lines.extend(check.test.iter().map(|word| format!("\t Test = {word}")));
    lines
}

fn resources(service: &Service) -> Vec<String> {
    let resources = &service.spec.container.resources;
    let cpus = |nano: u64| nano as f64 / 1e9;
    let mut lines = Vec::new();
    let reserved = &resources.reservations;
    if reserved.nano_cpus > 0 || reserved.memory > 0 || !reserved.generic.is_empty() {
        lines.push("Reservations:".to_owned());
        if reserved.nano_cpus > 0 {
            lines.push(format!(" CPU:\t\t{}", cpus(reserved.nano_cpus)));
        }
        if reserved.memory > 0 {
            lines.push(format!(" Memory:\t{}", human::binary_size(reserved.memory)));
        }
        lines.extend(reserved.generic.iter().map(|(kind, count)| format!(" {kind}:\t\t{count}")));
    }

    let limits = &resources.limits;
    if limits.nano_cpus.is_some() || limits.memory.is_some() || limits.pids.is_some() {
        lines.push("Limits:".to_owned());
        lines.extend(limits.nano_cpus.map(|nano| format!(" CPU:\t\t{}", cpus(nano))));
        lines.extend(limits.memory.map(|bytes| format!(" Memory:\t{}", human::binary_size(bytes))));
        lines.extend(limits.pids.map(|count| format!(" PIDs:\t\t{count}")));
    }
    lines
}
