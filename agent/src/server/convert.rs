//! Converts agent state to protobuf messages. Pure.

use api::node as wire;
use net::plan::Family;

use crate::health::Probe;
use crate::logs::TextChunk;
use crate::record::{AttachmentView, ContainerView, MountView, TaskRef};

pub fn container(view: ContainerView) -> wire::Container {
    let ContainerView {
        id,
        name,
        spec,
        network,
        ports,
        image_id,
        created_at,
        status,
        task,
        is_hidden: _,
        auto_remove,
        publish_all,
        volumes_from,
        attach,
        args,
        log_path,
        error,
        attachments,
        mounts,
        stopped_by_user,
        last_run_oom_killed: _,
        labels,
        health_log,
        failing_streak,
    } = view;
    let (error, public_error) = error.map(model::ErrorText::into_parts).unzip();

    wire::Container {
        id: id.to_string(),
        name,
        spec: Some(spec.into()),
        network: Some(network.into()),
        ports: ports.into_iter().map(Into::into).collect(),
        image_id,
        created_at: created_at.0,
        status: Some(status.into()),
        task: task.map(task_ref),
        auto_remove,
        publish_all,
        volumes_from,
        attach_config: Some(attach.into()),
        args,
        log_path: log_path.display().to_string(),
        error,
        public_error,
        attachments: attachments.into_iter().map(attachment).collect(),
        mounts: mounts.into_iter().map(mount).collect(),
        stopped_by_user,
        labels,
        health_log: health_log.into_iter().map(probe).collect(),
        failing_streak,
        apparmor_profile: String::new(),
        process_label: String::new(),
        mount_label: String::new(),
        execs: Vec::new(),
        mode_network_id: String::new(),
        size_rw: None,
        size_root_fs: None,
    }
}

fn task_ref(TaskRef { task, service, slot, .. }: TaskRef) -> wire::TaskRef {
    wire::TaskRef { task: task.to_string(), service: service.to_string(), slot }
}

fn attachment(view: AttachmentView) -> wire::NamedAttachment {
    let AttachmentView { network_id, network, addresses, subnets, aliases, mac } = view;
    let of = |family: Family| {
        let address = addresses.iter().find(|address| Family::of(**address) == family)?;
        subnets.iter().find(|side| side.subnet.contains(*address))
    };
    let prefix = |family| of(family).map_or(0, |side| side.subnet.prefix().into());
    let gateway = |family| of(family).map(|side| side.router.unwrap_or(side.gateway).to_string()).unwrap_or_default();

    wire::NamedAttachment {
        network_id: network_id.to_string(),
        network,
        addresses: addresses.iter().map(ToString::to_string).collect(),
        prefix: prefix(Family::V4),
        gateway: gateway(Family::V4),
        prefix6: prefix(Family::V6),
        gateway6: gateway(Family::V6),
        aliases,
        mac: mac.map(|mac| mac.to_string()).unwrap_or_default(),
    }
}

fn mount(MountView { kind, name, driver, source, target, read_only }: MountView) -> wire::MountPoint {
    wire::MountPoint { kind: kind.into(), name, driver, source, target, read_only }
}

fn probe(Probe { kind: _, start, end, exit_code, output }: Probe) -> wire::HealthcheckResult {
    wire::HealthcheckResult { start: start.0, end: end.0, exit_code, output }
}

pub fn log_batch(runs: Vec<TextChunk>) -> wire::LogBatch {
    let runs = runs.into_iter().map(|TextChunk { stderr, text }| wire::LogRun { stderr, text, origin: None });
    wire::LogBatch { runs: runs.collect() }
}
