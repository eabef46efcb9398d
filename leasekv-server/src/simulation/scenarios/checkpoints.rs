//! The checkpoints at which `member verify` compares the members.

use crate::simulation::SECOND;
use crate::simulation::clients::connection::words;
use crate::simulation::clients::direct::quiet_world;
use crate::simulation::world::Plan;

#[test]
fn a_checkpoint_travels_with_the_outcome_of_a_script() {
    let mut world = quiet_world(1, Plan::default());
    let leader = world.cluster.leader();
    let client = world.connect(leader);
    world.send_all(client, &["LEASEKV.MEMBER CHECKPOINT 7", "EVAL return(redis.call('incr','n')) 0"].map(words));
    world.run_for(SECOND / 10);
    assert_eq!(world.replies(client)[1], ":1\r\n");
    for index in 0..3 {
        let log = world.cluster.member(index).consensus().log();
        let mut batches = log.entries().filter_map(|(_, entry)| entry.command());
        let batch = batches.find(|batch| batch.checkpoint() == Some(7)).expect("the checkpoint is in the log");
        assert!(!batch.writes().is_empty());
    }
}
