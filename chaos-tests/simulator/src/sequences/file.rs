//! A short notation for stack files. Commas separate the services. Each is its image, `KEY:TAG`, and any of these:
//!
//! | Word | Meaning |
//! |---|---|
//! | `replicas=N`, `global`, `job`, `cron` | The mode. The default is one replica. |
//! | `crashes`, `hangs`, `starting` | The process exits with 1, never exits, or never gets ready. |
//! | `volume`, `idle` | It has a volume, and changes no file there if it is idle. |
//! | `image-volume` | Its image declares a `VOLUME`. |
//! | `open=NAME:PORT`, `protected=NAME:PORT` | A route without or with an access rule. |
//! | `publish=PORT`, `secret=VALUE` | A published port, and a secret. |
//! | `after=KEY` | It waits for that job. |
//! | `pause`, `slow`, `canary` | `failure_action: pause`, a long delay and `monitor`, and a manual canary. |

use std::net::Ipv4Addr;
use std::time::Duration;

use model::{
    AttachmentSpec, CanaryConfig, Dependency, DependencyCondition, FailureAction, FileTarget, Healthcheck, IpSubnet,
    NetworkMode, NetworkSpec, PortSpec, Promotion, PublishMode, RestartCondition, RouteSpec, RouteTls, Schedule,
    SecretData, SecretFile, SecretSpec, ServiceKind, ServiceMode, ServiceSpec, Stack, StackMember, UpdateConfig,
    UpdateOrder,
};

use crate::rollout::healthcheck;
use crate::stacks::{Behaviour, IDLE_LABEL, IMAGE_VOLUME_LABEL, volume_mount};

pub(super) const STACK: &str = "app";
const NETWORK: &str = "app_default";
const SECRET: &str = "app_key";
const SLOW: Duration = Duration::from_secs(30);

pub(super) fn parse(file: &str) -> Result<Stack, String> {
    let networks = vec![NetworkSpec { name: NETWORK.into(), stack: Some(STACK.into()), ..NetworkSpec::default() }];
    let mut stack = Stack { name: STACK.into(), networks, ..Stack::default() };

    for line in file.split(',') {
        let mut words = line.split_whitespace();
        let mut spec = service(words.next().unwrap_or_default());
        for word in words {
            add_word(&mut spec, &mut stack.secrets, word).ok_or_else(|| format!("{word} is not in the notation"))?;
        }
        stack.services.push(spec);
    }
    Ok(stack)
}

fn service(image: &str) -> ServiceSpec {
    let key = image.split(':').next().unwrap_or_default();
    let update = UpdateConfig {
        order: UpdateOrder::StartFirst,
        failure_action: FailureAction::Auto,
        monitor: Duration::from_secs(2),
        progress_deadline: Duration::from_secs(120),
        ..UpdateConfig::default()
    };
    let mut spec = ServiceSpec {
        name: format!("{STACK}_{key}"),
        stack: Some(StackMember { stack: STACK.into(), key: key.into() }),
        mode: ServiceMode::Replicated { replicas: 1 },
        network: NetworkMode::Networks(vec![AttachmentSpec { network: NETWORK.into(), ..AttachmentSpec::default() }]),
        kind: ServiceKind::Swarm(update),
        ..ServiceSpec::default()
    };

    spec.container.image = image.into();
    spec.container.healthcheck = Some(healthcheck());
    spec.container.restart.condition = RestartCondition::Always;
    spec.container.stop_grace_period = Some(Duration::from_secs(2));
    spec
}

fn add_word(spec: &mut ServiceSpec, secrets: &mut Vec<SecretSpec>, word: &str) -> Option<()> {
    let (name, value) = word.split_once('=').unwrap_or((word, ""));
    match name {
        "replicas" => spec.mode = ServiceMode::Replicated { replicas: value.parse().ok()? },
        "global" => spec.mode = ServiceMode::Global,
        "job" | "cron" => {
            spec.mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 1 };
            spec.schedule = (name == "cron").then(|| Schedule::new("*/20 * * * * *"));
            spec.container.command = Some(Behaviour::Finishes.command());
            spec.container.healthcheck = None;
            spec.container.restart.condition = RestartCondition::No;
        }

        "crashes" => spec.container.command = Some(Behaviour::Fails.command()),
        "hangs" => spec.container.command = Some(Behaviour::Serves.command()),
        "starting" => {
            spec.container.command = Some(Behaviour::Unhealthy.command());
            spec.container.healthcheck = Some(Healthcheck { retries: Some(1000), ..healthcheck() });
        }

        "volume" => {
            spec.container.mounts = vec![volume_mount(&spec.name)];
            spec.update_config_mut()?.order = UpdateOrder::StopFirst;
        }
        "image-volume" => drop(spec.container.labels.insert(IMAGE_VOLUME_LABEL.into(), String::new())),
        "idle" => drop(spec.container.labels.insert(IDLE_LABEL.into(), String::new())),

        "open" | "protected" => {
            let (route, port) = value.split_once(':')?;
            let allow =
                Vec::from_iter(IpSubnet::new(Ipv4Addr::LOCALHOST.into(), 8).into_iter().filter(|_| name != "open"));
            spec.routes.push(RouteSpec {
                target: port.parse().ok()?,
                tls: RouteTls::Off,
                allow,
                ..RouteSpec::named(route)
            });
        }
        "publish" => {
            let target = value.parse().ok()?;
            spec.ports.push(PortSpec {
                published: Some(8080),
                target,
                mode: PublishMode::Ingress,
                ..PortSpec::default()
            });
        }
        "secret" => {
            let file = FileTarget { path: "/run/secrets/key".into(), uid: "0".into(), gid: "0".into(), mode: 0o400 };
            spec.container.secrets.push(SecretFile { secret: SECRET.into(), id: None, template: false, file });
            secrets.push(secret(value));
        }
        "after" => {
            spec.depends_on.insert(value.into(), Dependency::new(DependencyCondition::ServiceCompletedSuccessfully));
        }

        "pause" => spec.update_config_mut()?.failure_action = FailureAction::Pause,
        "slow" => {
            let update = spec.update_config_mut()?;
            (update.delay, update.monitor) = (SLOW, SLOW);
        }
        "canary" => {
            let canary = CanaryConfig { weight: 25, promote: Promotion::Manual, ..CanaryConfig::default() };
            spec.update_config_mut()?.canary = Some(canary);
        }
        _ => return None,
    }
    Some(())
}

fn secret(value: &str) -> SecretSpec {
    SecretSpec {
        name: SECRET.into(),
        labels: Default::default(),
        stack: Some(STACK.into()),
        data: SecretData::new(value.as_bytes().to_vec()),
        template: false,
    }
}
