//! Checks that neither direction loses data or gives it two writers.

mod binds;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::path::Path;

use serde_json::{Value, json};

use crate::document::{Container, Inventory, Port, has_own_files, is_migrated, items, name, overlap, text};
use crate::journal::{Journal, VolumeCopy, identity};
use crate::plan::{Member, Plan, taken_subnets};
use crate::switch::{is_cleared, is_successor};
use crate::tree;

fn is_empty(directory: &Path) -> bool {
    directory.read_dir().is_ok_and(|mut entries| entries.next().is_none())
}

fn directory(volume: &Value) -> &Path {
    Path::new(text(&volume["Mountpoint"]))
}

/// Returns whether a moved container has run in Orca, and may therefore have accepted writes.
pub fn has_run(orca: &Inventory, members: &[Member]) -> bool {
    started(orca, members).next().is_some()
}

/// Returns the moved containers that have run in Orca.
pub fn started<'a>(orca: &'a Inventory, members: &'a [Member]) -> impl Iterator<Item = &'a Container> {
    orca.containers.iter().filter(move |it| is_successor(it, members) && it.0["State"]["Status"] != "created")
}

/// Returns a blocker for each container that has run in Orca, unless the user has confirmed its removal.
pub fn unconfirmed(orca: &Inventory, journal: &Journal) -> Vec<String> {
    let kept = started(orca, &journal.members).filter(|it| !journal.discarded.iter().any(|id| id == it.id()));
    kept.map(|it| format!("Container {} has run in Orca, and may have writes that Docker lacks.", it.name())).collect()
}

/// Returns whether one of Orca's copies has changed since the final pass.
pub fn has_writes(orca: &Inventory, journal: &Journal) -> bool {
    journal.volumes.iter().any(|(title, copy)| orca.volume(title).is_some_and(|it| copy.is_written(directory(it))))
}

/// Returns a message for each container that has run in Docker, and each volume changed there, since the final pass.
pub fn outdated(docker: &Inventory, journal: &Journal) -> Vec<String> {
    let containers = docker.containers.iter().filter(|it| journal.has_restarted(it));
    let containers = containers.map(|it| format!("Container {} has run", it.name()));

    let copied = docker.volumes.iter().filter(|it| journal.volumes.contains_key(name(it)));
    let volumes = copied.filter(|it| tree::has_changed(directory(it), journal.switched_at));
    let changes = containers.chain(volumes.map(|it| format!("Volume {} has changed", name(it))));
    changes.map(|it| format!("{it} in Docker since the final copy. Orca does NOT have these writes.")).collect()
}

/// Returns a blocker for each of Orca's volumes in which `plan` would overwrite data that Docker lacks.
pub fn overwritten(plan: &Plan, orca: &Inventory, journal: &Journal) -> Vec<String> {
    let mut found = Vec::new();
    for volume in &plan.volumes {
        let title = name(&volume.request);
        let earlier = orca.volume(title).filter(|it| is_migrated(it)).map(directory);
        let Some((source, target)) = volume.source.as_deref().zip(earlier) else { continue };

        let is_spare = |copy: &VolumeCopy| copy.origin == identity(source) && !copy.is_written(target);
        if !is_empty(target) && !journal.volumes.get(title).is_some_and(is_spare) {
            found.push(format!(
                "Orca's volume {title} has data that Docker's may lack: save what you need from {}, and run `orca volume rm {title}`.",
                target.display()
            ));
        }
    }
    found
}

/// Returns whether one of Orca's volumes, copied or not, has writes that Docker lacks.
fn is_written(volume: &Value, orca: &Inventory, journal: &Journal) -> bool {
    let own = directory(volume);
    if let Some(copy) = journal.volumes.get(name(volume)) {
        return copy.released_at.is_none() || copy.is_written(own);
    }

    let is_used = started(orca, &journal.members).any(|it| orca.uses_volume(it, name(volume)));
    !is_empty(own) && (is_used || tree::has_changed(own, journal.switched_at))
}

/// Adds to the plan of an undo what Docker's volumes lack.
pub fn check_volumes(plan: &mut Plan, docker: &Inventory, orca: &Inventory, journal: &Journal) {
    for title in orca.volumes.iter().filter(|it| has_own_files(it) && is_written(it, orca, journal)).map(name) {
        plan.notes.push(format!(
            "Volume {title} was written to since the migration. Docker will NOT have these writes; they stay in Orca's volume."
        ));
    }

    for (title, copy) in &journal.volumes {
        let own = orca.volume(title).filter(|it| has_own_files(it)).map(directory);
        let source = docker.volume(title).map(directory);
        if source.and_then(identity) == copy.origin {
            continue;
        }

        let is_needed = copy.is_live || returning(docker, &journal.members).any(|it| it.has_volume(title));
        let problem = format!("Docker's volume {title} was removed or recreated since the migration");
        match own.filter(|own| is_needed && !is_empty(own) && source.is_none_or(is_empty)) {
            Some(own) => plan.blockers.push(format!("{problem}: restore it, for example from {}.", own.display())),
            None => plan.notes.push(format!("{problem}. Docker may NOT have its data.")),
        }
    }
}

/// Returns Docker's containers that run after a switch, or after the next boot.
pub fn returning<'a>(docker: &'a Inventory, members: &'a [Member]) -> impl Iterator<Item = &'a Container> {
    let active = members.iter().filter(|it| it.is_up() || it.restart_policy["Name"] == "always");
    active.filter_map(|member| docker.containers.iter().find(|it| it.name() == member.name))
}

/// Returns what makes a switch unsafe for the files of `members`. Both directions call this before anything stops.
pub fn check_files(docker: &Inventory, orca: &Inventory, members: &[Member]) -> Vec<String> {
    [binds::check(docker, orca, members), second_writers(docker, orca, members)].concat()
}

/// Returns a blocker for each network of either daemon that keeps a subnet which an undo must give back.
pub fn lost_subnets(docker: &Inventory, orca: &Inventory, journal: &Journal) -> Vec<String> {
    let handovers = &journal.handovers;
    let own = orca.networks.iter().filter(|it| !is_cleared(it, orca, journal));
    let bridges = docker.networks.iter().filter(|it| it["Driver"] == "bridge");
    let others = bridges.filter(|other| handovers.iter().all(|it| name(&it.network) != name(other)));
    [taken_subnets("Orca", own, handovers), taken_subnets("Docker", others, handovers)].concat()
}

/// Returns a blocker for each writer that stays in either daemon, and shares files with a container that switches.
fn second_writers(docker: &Inventory, orca: &Inventory, members: &[Member]) -> Vec<String> {
    let staying = orca.containers.iter().filter(|it| it.is_active() && !is_successor(it, members));
    // A service can start a task here at any time.
    let scaled = orca.services.iter().map(|it| &it["Spec"]).filter(|it| it["Mode"]["Replicated"]["Replicas"] != 0);
    let tasks: Vec<Container> = scaled.map(future_task).collect();

    let switching: Vec<&str> = returning(docker, members).map(Container::name).collect();
    let others = docker.containers.iter().filter(|it| it.is_active() && !switching.contains(&it.name()));
    let writers = staying
        .map(|it| ("Orca's container", orca, it))
        .chain(tasks.iter().map(|it| ("Orca's service", orca, it)))
        .chain(others.map(|it| ("Docker's container", docker, it)));

    let mut found = Vec::new();
    for (kind, host, own) in writers {
        let held = host.written_by(own);
        for other in returning(docker, members) {
            let wanted = docker.written_by(other);
            if let Some(path) = wanted.iter().find(|path| is_data(path) && held.iter().any(|it| overlap(it, path))) {
                found.push(format!(
                    "{kind} {} can write to {}, as will container {}: stop the former and keep it from restarting.",
                    own.name(),
                    path.display(),
                    other.name()
                ));
            }
        }
    }
    found
}

/// Returns a blocker for each port that an undo needs in Docker, and does not free in Orca.
pub fn taken_ports(docker: &Inventory, orca: &Inventory, members: &[Member]) -> Vec<String> {
    let starting = members.iter().filter(|it| it.is_up()).filter_map(|it| docker.container(&it.name));
    let mut found = Vec::new();
    for container in starting.filter(|it| !it.is_up() && it.host()["NetworkMode"] != "host") {
        for port in Port::list(&container.host()["PortBindings"]) {
            let holds = |it: &Container| it.is_up() && it.ports().iter().any(|held| held.overlaps(&port));
            if orca.containers.iter().any(|it| is_successor(it, members) && holds(it)) {
                continue;
            }

            let holder = match orca.containers.iter().chain(&docker.containers).find(|it| holds(it)) {
                Some(other) => format!("the container {}", other.name()),
                None if is_bound(&port) => "the service or program".to_owned(),
                None => continue,
            };
            let Port { number, protocol, .. } = port;
            let title = container.name();
            found
                .push(format!("Docker's container {title} needs port {number}/{protocol}: stop {holder} that has it."));
        }
    }
    found
}

fn is_bound(port: &Port<'_>) -> bool {
    let address = (port.address.parse().unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED)), port.number);
    let error = match port.protocol {
        "tcp" => TcpListener::bind(address).err(),
        "udp" => UdpSocket::bind(address).err(),
        _ => None,
    };
    error.is_some_and(|it| it.kind() == ErrorKind::AddrInUse)
}

/// Returns a container with the name and the mounts of a service.
fn future_task(spec: &Value) -> Container {
    let mounts: Value = items(&spec["TaskTemplate"]["ContainerSpec"]["Mounts"])
        .map(|it| json!({ "Type": it["Type"], "Name": it["Source"], "Source": it["Source"], "RW": it["ReadOnly"] != true }))
        .collect();
    Container(json!({ "Name": spec["Name"], "Mounts": mounts }))
}

/// Returns false for sockets, devices and system files, which unrelated containers often mount without `ro`.
pub fn is_data(path: &Path) -> bool {
    const SYSTEM: [&str; 5] = ["/proc", "/sys", "/etc/localtime", "/etc/timezone", "/usr/share/zoneinfo"];
    !SYSTEM.iter().any(|it| path.starts_with(it)) && path.metadata().ok().is_none_or(|it| it.is_dir() || it.is_file())
}

/// Returns a message for each moved container that runs in both daemons.
pub fn duplicates(docker: &Inventory, orca: &Inventory, members: &[Member]) -> Vec<String> {
    let runs = |host: &Inventory, title: &str| host.containers.iter().any(|it| it.name() == title && it.is_up());
    let both = members.iter().filter(|it| runs(docker, &it.name) && runs(orca, &it.name));
    both.map(|it| format!("Container {} runs in both Docker and Orca: stop it in Docker.", it.name)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::document::MIGRATED;
    use crate::plan::{Handover, State, VolumeMove};

    fn members() -> Vec<Member> {
        vec![Member {
            id: "1".into(),
            name: "db".into(),
            project: None,
            state: State::Running,
            restart_policy: Value::Null,
            level: 0,
            is_awaited: false,
        }]
    }

    fn running(title: &str, source: &str) -> Inventory {
        let mount = json!({ "Type": "bind", "Source": source, "RW": true });
        let container = Container(json!({ "Name": title, "State": { "Running": true }, "Mounts": [mount] }));
        Inventory { containers: vec![container], ..Inventory::default() }
    }

    #[test]
    fn recovery_removes_only_confirmed_containers() {
        let journal = Journal { members: members(), discarded: vec!["old".into()], ..Journal::default() };
        for (id, status, blockers) in [("old", "running", 0), ("new", "created", 0), ("new", "exited", 1)] {
            let container = Container(json!({ "Id": id, "Name": "db", "State": { "Status": status } }));
            let orca = Inventory { containers: vec![container], ..Inventory::default() };
            assert_eq!(unconfirmed(&orca, &journal).len(), blockers, "{id} {status}");
        }
    }

    fn with_volume(path: &Path) -> Inventory {
        let volume = json!({ "Name": "data", "Driver": "local", "Mountpoint": path, "Labels": { MIGRATED: "docker" } });
        Inventory { volumes: vec![volume], ..Inventory::default() }
    }

    fn journal(source: &Path, seconds: u64) -> Journal {
        let copy = VolumeCopy { released_at: Some(Duration::from_secs(seconds)), ..VolumeCopy::new(source, true) };
        Journal { volumes: [("data".to_owned(), copy)].into(), ..Journal::default() }
    }

    #[test]
    fn writer_that_stays_blocks_an_undo() {
        let count = |orca: &Inventory| second_writers(&running("db", "/srv/db"), orca, &members()).len();
        assert_eq!(count(&running("db", "/srv/db")), 0);

        let mut orca = running("db-v2", "/link");
        assert_eq!(count(&orca), 0);
        orca.real_paths.insert("/link".into(), "/srv".into());
        assert_eq!(count(&orca), 1);

        let task = json!({ "ContainerSpec": { "Mounts": [{ "Type": "bind", "Source": "/srv/db/wal" }] } });
        orca.services.push(json!({ "Spec": { "TaskTemplate": task } }));
        assert_eq!(count(&orca), 2);
    }

    #[test]
    fn other_writer_in_docker_blocks() {
        let mut docker = running("db", "/srv/db");
        docker.containers.extend(running("twin", "/srv/db").containers);
        assert!(second_writers(&docker, &Inventory::default(), &members())[0].contains("Docker's container twin"));

        docker.containers[1].0["State"]["Running"] = json!(false);
        assert!(second_writers(&docker, &Inventory::default(), &members()).is_empty());
    }

    #[test]
    fn missing_or_replaced_bind_source_blocks_both_directions() {
        let [source, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let path = source.path().to_str().unwrap();
        for (seen, count) in [(source.path(), 0), (other.path(), 1)] {
            let mut host = running("db", path);
            host.containers[0].0["State"]["Pid"] = json!(std::process::id());
            host.containers[0].0["Mounts"][0]["Destination"] = json!(seen);
            assert_eq!(check_files(&host, &Inventory::default(), &members()).len(), count);
            assert_eq!(check_files(&running("db", path), &host, &members()).len(), count);
        }

        let gone = running("db", "/no/such/source");
        assert!(check_files(&gone, &running("db", path), &members())[0].contains("not available"));
    }

    #[test]
    fn subnet_under_another_name_blocks_an_undo() {
        let ipam = json!({ "Config": [{ "Subnet": "10.55.0.0/24" }] });
        let network = |title: &str| json!({ "Name": title, "Driver": "bridge", "IPAM": ipam });
        let handover = Handover { network: network("app"), endpoints: [].into() };
        let journal = Journal { handovers: vec![handover], ..Journal::default() };

        for (title, count) in [("app", 0), ("shop", 2)] {
            let host = Inventory { networks: vec![network(title)], ..Inventory::default() };
            assert_eq!(lost_subnets(&host, &host, &journal).len(), count);
        }
    }

    #[test]
    fn undo_names_a_written_volume_that_was_not_copied() {
        let target = tempfile::tempdir().unwrap();
        std::fs::write(target.path().join("row"), "").unwrap();

        for (seconds, count) in [(1, 1), (1 << 40, 0)] {
            let journal = Journal { switched_at: Duration::from_secs(seconds), ..Journal::default() };
            let mut plan = Plan::default();
            check_volumes(&mut plan, &Inventory::default(), &with_volume(target.path()), &journal);
            assert_eq!(plan.notes.len(), count);
        }
    }

    #[test]
    fn port_that_stays_taken_blocks_an_undo() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let ports = json!({ "80/tcp": [{ "HostPort": listener.local_addr().unwrap().port().to_string() }] });
        let stopped = Container(json!({ "Name": "db", "HostConfig": { "PortBindings": ports } }));
        let docker = Inventory { containers: vec![stopped], ..Inventory::default() };
        let blockers = |holder: &str| {
            let mut orca = running(holder, "/srv");
            orca.containers[0].0["NetworkSettings"] = json!({ "Ports": ports });
            taken_ports(&docker, &orca, &members())
        };

        assert!(blockers("db").is_empty());
        assert!(blockers("other")[0].contains("container other"));
        assert!(taken_ports(&docker, &Inventory::default(), &members())[0].contains("program"));
    }

    #[test]
    fn lost_volume_blocks_an_undo() {
        let [source, recreated, target] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        std::fs::write(target.path().join("row"), "").unwrap();

        for (docker, count) in
            [(with_volume(source.path()), 0), (with_volume(recreated.path()), 1), (Inventory::default(), 1)]
        {
            let mut plan = Plan::default();
            check_volumes(&mut plan, &docker, &with_volume(target.path()), &journal(source.path(), 0));
            assert_eq!(plan.blockers.len(), count);
        }
    }

    #[test]
    fn only_an_untouched_copy_of_the_same_volume_is_overwritten() {
        let [source, other, target] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        std::fs::write(target.path().join("row"), "").unwrap();
        let mut plan = Plan::default();
        plan.volumes.push(VolumeMove {
            request: json!({ "Name": "data" }),
            source: Some(source.path().into()),
            is_live: true,
        });

        let count = |journal: Journal| overwritten(&plan, &with_volume(target.path()), &journal).len();
        assert_eq!(count(journal(source.path(), 1 << 40)), 0);
        assert_eq!(count(journal(source.path(), 0)), 1);
        assert_eq!(count(journal(other.path(), 1 << 40)), 1);
        assert_eq!(count(Journal::default()), 1);
    }

    #[test]
    fn container_that_has_exited_may_have_accepted_writes() {
        let mut orca = running("db", "/srv");
        for (status, expected) in [("created", false), ("exited", true)] {
            orca.containers[0].0["State"] = json!({ "Status": status });
            assert_eq!(has_run(&orca, &members()), expected);
        }
    }

    #[test]
    fn run_or_write_in_docker_outdates_the_copy() {
        let source = tempfile::tempdir().unwrap();
        let mut docker = with_volume(source.path());
        docker.containers.push(Container(json!({ "Name": "/db", "State": { "StartedAt": "first" } })));
        let mut journal = journal(source.path(), 0);
        journal.starts.insert("db".into(), "first".into());
        journal.switched_at = Duration::from_secs(1 << 40);
        assert!(outdated(&docker, &journal).is_empty());

        docker.containers[0].0["State"]["StartedAt"] = json!("second");
        assert_eq!(outdated(&docker, &journal).len(), 1);
        journal.switched_at = Duration::from_secs(1);
        assert_eq!(outdated(&docker, &journal).len(), 2);
    }

    #[test]
    fn container_in_both_daemons_is_reported() {
        let host = running("db", "/srv");
        assert_eq!(duplicates(&host, &host, &members()).len(), 1);
        assert!(duplicates(&Inventory::default(), &host, &members()).is_empty());
    }
}
