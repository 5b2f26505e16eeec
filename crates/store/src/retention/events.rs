//! Purges received events that have expired, once all archives of the region and detection have read them.

use super::RetentionConsumers;
use super::round::{RetentionError, cutoff};
use machine::control::retention::RetentionKind;
use machine::retention::cleanup::PurgeCommand;
use replica::{DataGroup, Node};
use std::io;

/// Reports the first event that this node still has to archive, if it has changed.
pub(super) async fn report_position(node: &Node, consumers: &dyn RetentionConsumers) -> Result<(), RetentionError> {
    let event = consumers.first_event_for_node();
    let home = node.home_group();
    if home.machine.needed_events()?.get(&node.local.id) == Some(&event) {
        return Ok(());
    }
    crate::retention::round::propose_purge(node, home, PurgeCommand::RetainEvents { node: node.local.id, event }).await
}

pub(super) async fn purge(
    node: &Node,
    consumers: &dyn RetentionConsumers,
    data: &DataGroup,
) -> Result<(), RetentionError> {
    // An event stays if a node has yet to archive it (`needs`), a leased task has yet to read it, or it is unexpired.
    let needs = data.machine.needed_events()?;
    // A dead node would fill the others' disks. If it returns, its searches report the gap.
    let topology = node.topology();
    let nodes = node.region_nodes();
    let archived = nodes
        .iter()
        .filter(|member| !topology.is_evacuated(member.id))
        .map(|member| needs.get(&member.id).copied().unwrap_or(0))
        .min();
    let first_retained =
        archived.unwrap_or(0).min(consumers.first_event_for_region()?).min(first_unexpired(node, consumers, data)?);
    if data.machine.events(0, 1)?.first().is_some_and(|(first, _)| *first < first_retained) {
        crate::retention::round::propose_purge(node, data, PurgeCommand::Events(first_retained)).await?;
    }
    Ok(())
}

/// Returns the first unexpired event. A binary search is good enough: events are nearly in order of receipt.
fn first_unexpired(node: &Node, consumers: &dyn RetentionConsumers, data: &DataGroup) -> io::Result<u64> {
    let cutoff_ms = cutoff(node, RetentionKind::Events).wall_ms();
    let mut low = data.machine.events(0, 1)?.first().map_or(0, |(first, _)| *first);
    let mut high = data.machine.next_event();
    while low < high {
        let middle = low + (high - low) / 2;
        let received_ms = data.machine.events(middle, 1)?.pop().and_then(|(_, row)| consumers.received_ms(&row));
        match received_ms.is_some_and(|received_ms| received_ms < cutoff_ms) {
            true => low = middle + 1,
            false => high = middle,
        }
    }
    Ok(low)
}
