//! Restores to a point in time at which a region was cut off.

use crate::clock::EPOCH_MS;
use crate::run::{bootstrap, cluster_shape, seeded_runtime};
use crate::setup::region_id;
use crate::trace::Trace;
use crate::world::{ClusterShape, SimWorld};
use crate::{RunOptions, logging};
use machine::command::{Command, WriteCondition};
use machine::control::{ControlCommand, platform};
use machine::draft::AuditDraft;
use replica::platform::{platform_transaction, put_operation};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const CUT_OFF_REGION: usize = 2;

async fn create_tenant(world: &SimWorld, name: &str) {
    let command = ControlCommand::CreateTenant {
        name: name.into(),
        allowed_regions: (0..3).map(region_id).collect(),
        continuity_class: 0,
        draft: AuditDraft::new(audit::Action::TenantCreate),
    };
    world.node_in(0).unwrap().propose_control(&command).await.unwrap();
}

async fn await_backups(world: &SimWorld) {
    for region in world.regions() {
        let next = world.last_backup(region) + 2;
        let backups_done = async {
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
        timeout(Duration::from_secs(600), backups_done).await.expect("timed out waiting for backups");
    }
}

/// Returns a cluster with backups, of which one region is cut off.
async fn cluster_with_cut_off_region() -> SimWorld {
    let options = RunOptions::default();
    let shape = ClusterShape { nodes: 1, has_backups: true, ..cluster_shape(&options.swarm()) };
    logging::start_clock();
    let mut world = SimWorld::new(options.seed, shape, None, Arc::new(Trace::new(options.verbosity)));
    bootstrap(&mut world).await.unwrap();
    create_tenant(&world, "early").await;
    await_backups(&world).await;
    world.network.partition(&world.node_ids_in(CUT_OFF_REGION), &[world.node_ids_in(0), world.node_ids_in(1)].concat());
    await_backups(&world).await;
    world
}

/// Returns a point in time that has backups before and after it.
async fn time_between_backups(world: &SimWorld) -> u64 {
    await_backups(world).await;
    let at_ms = EPOCH_MS + world.trace.now_us() / 1_000;
    await_backups(world).await;
    at_ms
}

#[test]
fn cluster_restore_cannot_start_from_region_with_stale_backups() {
    seeded_runtime(1).block_on(async {
        let mut world = cluster_with_cut_off_region().await;
        create_tenant(&world, "missed").await;
        let at_ms = time_between_backups(&world).await;
        world.network.heal_all();
        world.restore(None).await.unwrap();
        await_backups(&world).await;
        let knowledge = Vec::from_iter(
            world.rebuild(Some(at_ms)).unwrap().into_iter().map(|(_, candidate)| candidate.restore.knowledge),
        );
        let may_start = Vec::from_iter(
            knowledge.iter().map(|candidate| !knowledge.iter().any(|other| other.is_ahead_of(candidate))),
        );
        assert_eq!(may_start, [true, true, false], "{knowledge:?}");
        assert_eq!(world.trace.violations(), Vec::<String>::new());
    });
}

#[test]
fn unconfirmed_backup_of_partitioned_node_is_unusable_after_disk_loss() {
    for is_confirmed in [false, true] {
        seeded_runtime(1).block_on(async {
            let mut world = cluster_with_cut_off_region().await;
            let node = world.node_ids_in(CUT_OFF_REGION)[0];
            world.crash(node, 0).await;
            world.start(node, false).await;
            let at_ms = time_between_backups(&world).await;
            assert!(world.is_covered(Some(at_ms)));
            if is_confirmed {
                world.network.heal_all();
                time_between_backups(&world).await;
            }
            world.crash(node, 0).await;
            world.network.heal_all();
            world.replace_disks(&[node]).await;
            await_backups(&world).await;
            assert_eq!(world.is_covered(Some(at_ms)), is_confirmed);
            assert_eq!(world.trace.violations(), Vec::<String>::new());
        });
    }
}
