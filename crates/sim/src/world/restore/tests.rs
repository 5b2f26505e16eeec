//! Restores to a point in time at which a region was cut off.

use crate::clock::EPOCH_MS;
use crate::run::{bootstrap, runtime, shape};
use crate::setup::region_id;
use crate::trace::Trace;
use crate::world::{Shape, World};
use crate::{Options, logging};
use machine::command::{Command, WriteCondition};
use machine::control::{ControlCommand, platform};
use machine::draft::AuditDraft;
use replica::platform::{platform_transaction, put_operation};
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
                let row = put_operation(
                    platform::PAGES,
                    "test".into(),
                    WriteCondition::Always,
                    &node.now_ms(),
                    "test".into(),
                )
                .unwrap();
                let write =
                    Command::Transact(platform_transaction(vec![row], AuditDraft::new(audit::Action::ConfigUpdate)));
                let _ = node.propose(node.home_group_id(), &write).await;
                sleep(Duration::from_secs(1)).await;
            }
        };
        timeout(Duration::from_secs(600), made).await.expect("timed out waiting for backups");
    }
}

/// Returns a cluster with backups, of which one region is cut off.
async fn cut_off() -> World {
    let options = Options::default();
    let shape = Shape { nodes: 1, has_backups: true, ..shape(&options.swarm()) };
    logging::begin();
    let mut world = World::new(options.seed, shape, None, Arc::new(Trace::new(options.verbosity)));
    bootstrap(&mut world).await.unwrap();
    create_tenant(&world, "early").await;
    await_backups(&world).await;
    world.network.partition(&world.of_region(CUT_OFF), &[world.of_region(0), world.of_region(1)].concat());
    await_backups(&world).await;
    world
}

/// Returns a point in time that has backups before and after it.
async fn moment_between_backups(world: &World) -> u64 {
    await_backups(world).await;
    let at_ms = EPOCH_MS + world.trace.now_us() / 1_000;
    await_backups(world).await;
    at_ms
}

#[test]
fn a_region_that_learned_only_by_an_earlier_restore_does_not_start() {
    runtime(1).block_on(async {
        let mut world = cut_off().await;
        create_tenant(&world, "missed").await;
        let at_ms = moment_between_backups(&world).await;
        world.network.heal_all();
        world.restore(None).await.unwrap();
        await_backups(&world).await;
        let all = Vec::from_iter(world.rebuild(Some(at_ms)).unwrap().into_iter().map(|(_, one)| one.restore.knowledge));
        let may_start = Vec::from_iter(all.iter().map(|one| !all.iter().any(|other| other.is_ahead_of(one))));
        assert_eq!(may_start, [true, true, false], "{all:?}");
        assert_eq!(world.trace.findings(), Vec::<String>::new());
    });
}

#[test]
fn backups_of_an_unconfirmed_start_cover_no_moment_after_a_rebuild() {
    for is_confirmed in [false, true] {
        runtime(1).block_on(async {
            let mut world = cut_off().await;
            let node = world.of_region(CUT_OFF)[0];
            world.crash(node, 0).await;
            world.start(node, false).await;
            let at_ms = moment_between_backups(&world).await;
            assert!(world.is_covered(Some(at_ms)));
            if is_confirmed {
                world.network.heal_all();
                moment_between_backups(&world).await;
            }
            world.crash(node, 0).await;
            world.network.heal_all();
            world.replace(&[node]).await;
            await_backups(&world).await;
            assert_eq!(world.is_covered(Some(at_ms)), is_confirmed);
            assert_eq!(world.trace.findings(), Vec::<String>::new());
        });
    }
}
