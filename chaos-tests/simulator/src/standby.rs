//! The node of a database with `failover: auto` goes away in ways that must lose nothing, is lost and returns, and is
//! finally destroyed for good, twice.

use std::time::Duration;

use model::{
    Availability, Failover, MoveId, MovePhase, NodeId, ServiceMode, ServiceSpec, Standby, StandbyPolicy, VolumePolicy,
};

use crate::placement::deploy;
use crate::shutdown::{poll, service};
use crate::stacks::volume_mount;
use crate::world::World;
use crate::{Failure, RunConfig, Summary, converge, simulate_with};

const VOLUME: &str = "data-{{.Task.Slot}}";
/// The volume whose node has the faults.
const WATCHED: &str = "data-1";
const SLOTS: u32 = 2;
const INTERVAL: Duration = Duration::from_secs(3);
/// The time from the loss of a node until its task serves on another one.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(30);
const DOWNTIME: Duration = Duration::from_secs(45);
/// Shorter than the time until a node reports a step.
const STEP: Duration = Duration::from_millis(4);
const FOREVER: Duration = Duration::from_secs(365 * 86_400);

/// Runs the simulation. After each fault, every slot must serve and have a fresh standby copy.
///
/// # Errors
/// Returns the violated invariant or the reason for not converging, with the last events.
pub fn simulate(run: RunConfig) -> Result<Summary, Failure> {
    simulate_with(Some("standby"), RunConfig { nodes: run.nodes.or(Some(4)), ..run }, |world| {
        world.disable_chaos();
        world.run_until(Duration::from_secs(1));
        crate::malicious::init_swarm(world);
        let mut db = database(world);
        deploy(world, &db);

        lose_nothing(world, "a restart", |world, node| world.restart_daemon(node, DOWNTIME))?;
        lose_nothing(world, "an outage", |world, node| world.lose_in_outage(node, DOWNTIME))?;
        lose_nothing(world, "a loss after a restore", |world, node| world.lose_after_restore(node, DOWNTIME))?;
        lose_nothing(world, "a reboot", reboot)?;
        lose_nothing(world, "a drain", drain)?;
        lose_target(world, false)?;
        lose_target(world, true)?;
        lose_source(world, MovePhase::Releasing)?;
        lose_source(world, MovePhase::Returning)?;

        for downtime in [DOWNTIME, FOREVER, FOREVER] {
            // A process writes when it starts and when it exits.
            db.force_update += 1;
            deploy(world, &db);
            fail_over(world, downtime)?;
        }
        Ok(())
    })
}

fn database(world: &mut World) -> ServiceSpec {
    let mut db = service("db", &mut world.random);
    db.mode = ServiceMode::Replicated { replicas: SLOTS };
    db.container.stop_grace_period = None;
    db.container.mounts = vec![volume_mount(VOLUME)];

    let standby = Some(StandbyPolicy { interval: INTERVAL, failover: Failover::Auto, ..StandbyPolicy::default() });
    db.volume_policies.insert(VOLUME.into(), VolumePolicy { standby, ..VolumePolicy::default() });
    db
}

fn reboot(world: &mut World, node: usize) {
    world.announce_shutdown(node);
    world.interrupt_containers(node);
    world.run_until(world.now() + Duration::from_secs(11));
    world.power_off(node, DOWNTIME);
}

fn drain(world: &mut World, node: usize) {
    let id = world.nodes[node].id;
    world.set_availability(id, Availability::Drain);
    world.run_until(world.now() + DOWNTIME);

    if world.nodes[node].volumes.contains(WATCHED) {
        world.record_violation("the volume has not left its drained node".into());
    }
    world.set_availability(id, Availability::Active);
}

/// Drains the node, and loses the target of the move after the verification.
fn lose_target(world: &mut World, has_activated: bool) -> Result<(), String> {
    let source = settle(world)?;
    let id = world.nodes[source].id;
    world.set_availability(id, Availability::Drain);

    let found = (0..DOWNTIME.as_millis() / STEP.as_millis()).find_map(|_| {
        world.run_until(world.now() + STEP);
        let moving = world.state().move_of(WATCHED, id).filter(|it| it.phase >= MovePhase::Releasing)?;
        let target = world.nodes.iter().position(|node| node.id == moving.target)?;
        let has_reported =
            moving.phase == MovePhase::Cleaning || moving.report_of(world.state().nodes.get(&moving.target)?).is_some();
        (!has_activated || world.nodes[target].volumes.contains(WATCHED)).then_some((target, has_reported))
    });
    let (target, has_reported) = found.ok_or("the drain has not verified a copy")?;
    // The report can leave early with another change. The move has then succeeded.
    if !has_reported {
        world.lose_node(target, DOWNTIME);
    }

    recover(world, id, "target")
}

/// Drains the node, and loses it when its move is in `phase`.
fn lose_source(world: &mut World, phase: MovePhase) -> Result<(), String> {
    let source = settle(world)?;
    let id = world.nodes[source].id;
    world.set_availability(id, Availability::Drain);

    let target = await_phase(world, id, MovePhase::Releasing)?;
    if phase == MovePhase::Returning {
        world.lose_node(target, DOWNTIME / 2);
        await_phase(world, id, phase)?;
    }

    world.lose_node(source, DOWNTIME);
    recover(world, id, "source")
}

/// Waits until the move from `source` is in `phase`, and returns its target.
fn await_phase(world: &mut World, source: NodeId, phase: MovePhase) -> Result<usize, String> {
    let found = (0..DOWNTIME.as_millis() / STEP.as_millis()).find_map(|_| {
        world.run_until(world.now() + STEP);
        let moving = world.state().move_of(WATCHED, source).filter(|it| it.phase == phase)?;
        world.nodes.iter().position(|node| node.id == moving.target)
    });
    found.ok_or_else(|| format!("the move has not reached {phase:?}"))
}

/// Checks that the service runs without the `lost` node of its move, and ends the drain of the node `id`.
fn recover(world: &mut World, id: NodeId, lost: &str) -> Result<(), String> {
    if !poll(world, FAILOVER_TIMEOUT, |world| watched(world).is_some_and(|it| serves(world, it)))? {
        return Err(format!("the service waits for the lost {lost} of its move"));
    }

    world.set_availability(id, Availability::Active);
    world.run_until(world.now() + DOWNTIME);
    converge(world, |world| {
        let copies = world.nodes.iter().filter(|node| node.volumes.contains(WATCHED)).count();
        (copies != 1).then(|| format!("the copy of the lost {lost} was not preserved"))
    })
}

fn watched(world: &World) -> Option<&Standby> {
    world.state().standbys.values().find(|it| it.volumes.contains_key(WATCHED)).map(|it| &**it)
}

fn last_failover(world: &World) -> Option<MoveId> {
    Some(watched(world)?.last_failover.as_ref()?.id)
}

fn serves(world: &World, standby: &Standby) -> bool {
    world.state().source_tasks(standby).any(|task| task.is_live() && task.status.is_serving())
}

/// Waits until every slot serves and has a fresh copy. Returns the node of the watched volume.
fn settle(world: &mut World) -> Result<usize, String> {
    converge(world, |world| {
        let state = world.state();
        let is_fresh = |it: &Standby| it.age(world.leader_wall_time()).is_some_and(|age| age <= INTERVAL * 2);
        let protected = state.standbys.values().filter(|it| serves(world, it) && is_fresh(it)).count();
        let is_updating =
            state.services.values().filter_map(|it| it.update.as_ref()).any(|it| it.state.is_in_progress());
        (is_updating || protected != SLOTS as usize).then(|| format!("the standbys are {:?}", state.standbys))
    })?;

    let source = watched(world).map(|it| it.source);
    world.nodes.iter().position(|node| Some(node.id) == source).ok_or_else(|| "the standby has no source".into())
}

fn lose_nothing(world: &mut World, what: &str, fault: fn(&mut World, usize)) -> Result<(), String> {
    let node = settle(world)?;
    fault(world, node);
    if poll(world, DOWNTIME, |world| last_failover(world).is_some())? {
        return Err(format!("{what} has caused a failover"));
    }
    settle(world).map(drop)
}

fn fail_over(world: &mut World, downtime: Duration) -> Result<(), String> {
    let node = settle(world)?;
    let before = last_failover(world);
    world.lose_node(node, downtime);
    if world.random.chance(50) {
        world.depose_leader();
    }

    let has_failed_over =
        |world: &World| last_failover(world) != before && watched(world).is_some_and(|it| serves(world, it));
    if !poll(world, FAILOVER_TIMEOUT, has_failed_over)? {
        return Err(format!("there was no failover within {FAILOVER_TIMEOUT:?}: {:?}", watched(world)));
    }

    world.run_until(world.now() + DOWNTIME);
    settle(world).map(drop)
}
