//! Tests of the first week of a safe cluster.

use super::fixture::{account, until};
use super::machines::Machines;
use super::shop::draft;
use backup::schedule::recipient::violation;
use identity::Role;
use machine::control::ControlCommand;
use model::register::{EntryContent, RegisterChange, kind, safeguard};
use model::{RegionId, TenantId};
use replica::ledger::SET_UP_GRACE_MS;

#[tokio::test(start_paused = true)]
async fn an_unregistered_keeper_of_backups_is_a_violation_after_a_week_or_once_a_customer_has_data() {
    let machines = Machines::empty(&[1]).await;
    let node = machines.node(1);
    let control = async |command: ControlCommand| node.propose_control(&command).await.unwrap();
    let alerts = |later_ms| violation(node, Some("vault"), node.world.clock.wall_ms() + later_ms).is_some();
    until("the cluster is set up", async || node.readiness().ok()).await;
    assert!(alerts(0), "only a safe cluster gets a recipient that nobody has chosen");

    let baseline =
        EntryContent { kind: kind::SAFEGUARD.into(), id: safeguard::BASELINE.into(), ..EntryContent::default() };
    let changes = vec![RegisterChange::Put(baseline)];
    control(ControlCommand::Register { tenant: TenantId::PLATFORM, changes, draft: draft() }).await;
    control(ControlCommand::CreateProbeTenant { draft: draft() }).await;
    let name = "acme".into();
    let allowed_regions = vec![RegionId::new(1)];
    control(ControlCommand::CreateTenant { name, allowed_regions, continuity_class: 1, draft: draft() }).await;
    assert_eq!([0, SET_UP_GRACE_MS].map(alerts), [false, true]);

    let account = account("ann", machines.tenant("acme"), &[Role::Agent]);
    control(ControlCommand::CreateUser { account, draft: draft() }).await;
    assert!(alerts(0));
    machines.stop().await;
}
