//! Tests that all managers reach the same state while some still run the previous release.

use model::UpdateState;

use crate::state::{Command, IdSource, codec};
use crate::test_fixture::{STACK, TestCluster, rolling, stack};

#[test]
fn feature_level_1_keeps_old_rollback_behavior() {
    let mut world = TestCluster::new(1);
    world.state.cluster_mut().level = 1;
    for image in ["one", "two"] {
        let mut web = rolling("web", |_| ());
        web.container.image = image.into();
        world.up_with(stack([web]), |apply| apply.keep_replicas = vec!["web".into()]).unwrap();
        world.finish();
    }
    let ids = IdSource::new(world.ids.next_id());
    world.apply([Command::RollbackStack { stack: STACK.into(), release: 1, ids }]);
    assert_eq!(world.service("web").update.as_ref().unwrap().state, UpdateState::Updating);
    codec::check_state(1, &codec::encode_state(&world.state)).unwrap();
}
