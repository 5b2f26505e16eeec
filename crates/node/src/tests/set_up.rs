//! Tests of the first week of a safe cluster.

use super::fixture::{new_account, wait_for};
use super::table_fixture::draft;
use super::test_cluster::TestCluster;
use backup::schedule::recipient::violation;
use identity::Role;
use machine::control::ControlCommand;
use model::register::{EntryContent, RegisterChange, kind, safeguard};
use model::{RegionId, TenantId};
use replica::ledger::SET_UP_GRACE_MS;

#[tokio::test(start_paused = true)]
async fn unregistered_backup_recipient_is_allowed_only_during_setup() {
    let cluster = TestCluster::start_without_tenants(&[1]).await;
    let node = cluster.node(1);
    let propose = async |command: ControlCommand| node.propose_control(&command).await.unwrap();
    let is_violation = |later_ms| violation(node, Some("vault"), node.world.clock.wall_ms() + later_ms).is_some();
    wait_for("the cluster is set up", async || node.readiness().ok()).await;
    assert!(is_violation(0), "only a safe cluster gets a recipient that nobody has chosen");

    let baseline =
        EntryContent { kind: kind::SAFEGUARD.into(), id: safeguard::BASELINE.into(), ..EntryContent::default() };
    let changes = vec![RegisterChange::Put(baseline)];
    propose(ControlCommand::Register { tenant: TenantId::PLATFORM, changes, draft: draft() }).await;
    propose(ControlCommand::CreateProbeTenant { draft: draft() }).await;
    let name = "acme".into();
    let allowed_regions = vec![RegionId::new(1)];
    propose(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 1, draft: draft() }).await;
    assert_eq!([0, SET_UP_GRACE_MS].map(is_violation), [false, true]);

    let account = new_account("ann", cluster.tenant_id("acme"), &[Role::Agent]);
    propose(ControlCommand::CreateUser { account, draft: draft() }).await;
    assert!(is_violation(0));
    cluster.stop().await;
}
