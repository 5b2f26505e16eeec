//! A region that was cut off at a point in time must not start the cluster that is restored to it.

use crate::clock::EPOCH_MS;
use crate::run::{bootstrap, runtime, shape};
use crate::setup::region_id;
use crate::trace::Trace;
use crate::world::{Shape, World};
use crate::{Options, logging};
use machine::command::{Command, Condition};
use machine::control::{ControlCommand, platform};
use machine::draft::AuditDraft;
use replica::platform::{put, transact};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CUT_OFF: usize = 2;

async fn create_tenant(world: &World, name: &str) {
    let command = ControlCommand::CreateTenant {
        name: name.into(),
        allowed_regions: (0..3).map(region_id).collect(),
        continuity_class: 0,
        draft: AuditDraft::new(audit::Action::TenantCreate),
    };
    world.node_in(0).unwrap().propose_control(&command).await.unwrap();
}

async fn await_backups(world: &World) {
    for region in world.regions() {
        let next = world.last_backup(region) + 2;
        let made = async {
            while world.last_backup(region) < next {
                // A region makes a backup only if it has something new.
                let node = world.node_in(region).unwrap();
                let row =
                    put(platform::CALLS, "test".into(), Condition::Nothing, &node.now_ms(), "test".into()).unwrap();
                let write = Command::Transact(transact(vec![row], AuditDraft::new(audit::Action::ConfigUpdate)));
                let _ = node.propose(node.home_id(), &write).await;
                sleep(Duration::from_secs(1)).await;
            }
        };
        timeout(Duration::from_secs(600), made).await.expect("the region makes backups");
    }
}

/// Returns a cluster, and a point in time at which one region did not know of a tenant. It is still cut off.
async fn miss_a_tenant() -> (World, u64) {
    let options = Options::default();
    let shape = Shape { nodes: 1, has_backups: true, ..shape(&options.swarm()) };
    logging::begin();
    let mut world = World::new(options.seed, shape, None, Arc::new(Trace::new(options.verbosity)));
    bootstrap(&mut world).await.unwrap();
    create_tenant(&world, "early").await;
    await_backups(&world).await;
    world.network.partition(&world.of_region(CUT_OFF), &[world.of_region(0), world.of_region(1)].concat());
    await_backups(&world).await;
    create_tenant(&world, "missed").await;
    await_backups(&world).await;
    let at_ms = EPOCH_MS + world.trace.now_us() / 1_000;
    await_backups(&world).await;
    (world, at_ms)
}

#[test]
fn a_region_that_learned_only_by_an_earlier_restore_does_not_start() {
    runtime(1).block_on(async {
        let (mut world, at_ms) = miss_a_tenant().await;
        world.network.heal_all();
        world.restore(None).await.unwrap();
        await_backups(&world).await;
        let all = Vec::from_iter(world.rebuild(Some(at_ms)).unwrap().into_iter().map(|(_, one)| one.restore.knowledge));
        let may_start = Vec::from_iter(all.iter().map(|one| !all.iter().any(|other| other.is_beyond(one))));
        assert_eq!(may_start, [true, true, false], "{all:?}");
        assert_eq!(world.trace.findings(), Vec::<String>::new());
    });
}
