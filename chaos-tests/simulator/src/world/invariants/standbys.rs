//! A promoted copy has every write from before its stated time, and the copy that it replaces is preserved.

use std::collections::BTreeMap;

use manager::state::Event;
use model::{MovePhase, Timestamp, VolumeId, VolumeMove};

use super::{Invariant, Observation};
use crate::world::World;

#[derive(Debug, Default)]
pub struct Standbys {
    /// When each copy first had each number of writes.
    writes: BTreeMap<(VolumeId, u64), Timestamp>,
}

impl Invariant for Standbys {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        match *observation {
            Observation::Started { node, .. } | Observation::Exited { node, .. } => {
                for (name, id) in &world.nodes[node].volume_ids {
                    let count = world.nodes[node].volume_writes.get(name).copied().unwrap_or_default();
                    self.writes.entry((*id, count)).or_insert(world.leader_wall_time());
                }
            }
            Observation::Entry { touched, .. } => {
                let promotions = world.state().moves.iter().filter(|it| it.promotion.is_some());
                for moved in promotions.filter(|it| touched.contains(&Event::Move(it.id))) {
                    self.check_promotion(world, moved)?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Standbys {
    fn check_promotion(&self, world: &World, moved: &VolumeMove) -> Result<(), String> {
        let Some((source, target)) = world.node(moved.source).zip(world.node(moved.target)) else { return Ok(()) };
        let mut records = world.state().standbys.values().filter_map(|it| it.last_failover.as_ref());
        let stated = records.find(|it| it.id == moved.id).map(|it| it.as_of);

        for (name, old) in source.volume_ids.iter().filter(|(name, _)| moved.volumes.contains_key(*name)) {
            let kept = target.volume_writes.get(name).copied().unwrap_or_default();
            let first_lost = self.writes.get(&(*old, kept + 1));
            if moved.phase == MovePhase::Cleaning && first_lost.zip(stated).is_some_and(|(at, stated)| *at < stated) {
                return Err(format!("the promoted copy of volume {name} lacks a write from before its stated time"));
            }
            if moved.phase == MovePhase::Complete && world.state().nodes.contains_key(&source.id) {
                return Err(format!("the replaced copy of volume {name} was not preserved"));
            }
        }
        Ok(())
    }
}
