//! The topology, plans and losses as text.

use crate::terminal::show::{self, cells, list, time, when};
use indicatif::DecimalBytes;
use topology::types::{LossList, RemovedNode, TenantLoss, TopologyNode, TopologyPlan, TopologyRegion, TopologyView};

/// The number of ended changes that are shown without `--json`.
const FINISHED_MAX: usize = 5;

pub(super) fn plan(plan: &TopologyPlan) -> String {
    if plan.steps.is_empty() {
        return show::plain(&format!("Nothing to do: {}.", plan.title));
    }
    let mut lines = vec![format!("Plan: {}", plan.title)];
    lines.extend(plan.steps.iter().map(|step| format!("  {step}")));
    lines.extend((plan.bytes > 0).then(|| format!("It copies about {}.", DecimalBytes(plan.bytes))));
    lines.extend(plan.tolerance.iter().map(|line| format!("Afterwards, if no node is down, {line}.")));
    lines.extend(plan.warnings.iter().map(|line| format!("Note: {line}.")));
    lines.extend(plan.only_copies.iter().map(|copy| {
        let otherwise = if copy.awaited { "waits" } else { "is refused" };
        format!("NO OTHER COPY of {copy}. Without --accept-loss, the change {otherwise}.")
    }));
    show::lines(lines)
}

/// Returns the running change, and what the cluster waits for.
pub(super) fn progress(view: &TopologyView) -> Vec<String> {
    let running = view.running.iter().map(|one| format!("Change {} is running: {}", one.id, one.title));
    let stalled = view.stalled.then(|| "STALLED for ten minutes; `holdfast cluster cancel` ends it".to_owned());
    running.chain(view.waiting.iter().map(|reason| format!("  waiting: {reason}"))).chain(stalled).collect()
}

pub(super) fn topology(view: TopologyView) -> String {
    let running = view.running.as_ref().map_or("", |one| one.title.as_str());
    let nodes = view.regions.iter().flat_map(|region| region.nodes.iter().map(move |one| node(region, one, running)));
    let header = ["node", "region", "state", "rack", "link", "api", "control", "groups", "holds", "leads", "records"];
    let tokens = view.invitations.iter().map(|one| cells![one.name, one.region, time(one.expires_ms)]);
    let finished = view.finished.iter().take(FINISHED_MAX);
    let finished =
        finished.map(|one| cells![one.id, one.title, one.by, time(one.ended_ms), when(one.cancelled, "cancelled")]);
    let progress = show::lines(progress(&view));
    [
        match view.epoch {
            0 => "not adopted: the nodes are those of cluster.toml\n".to_owned(),
            epoch => format!("topology of epoch {epoch}\n"),
        },
        show::sparse_table(header, nodes),
        show::section("Open tokens", ["node", "region", "expires"], tokens),
        show::section("Removed nodes", ["node", "region", "removed", "keys"], view.removed_nodes.iter().map(removed)),
        show::section("Last changes", ["id", "change", "by", "ended", ""], finished),
        format!("\n{}", healing(&view.healing)),
        format!("\n{}", if progress.is_empty() { "No change is running." } else { progress.as_str() }),
    ]
    .concat()
}

fn healing(healing: &topology::types::HealingView) -> String {
    let state = match healing.enabled {
        true => {
            format!("Healing is on: a node counts as dead after {}.", model::duration::format(healing.dead_after_ms))
        }
        false => "Healing is off.".into(),
    };
    show::lines([state].into_iter().chain(healing.waiting.iter().map(|reason| format!("  {reason}"))))
}

/// Returns the row of a node. `running` is the title of the running change.
fn node(region: &TopologyRegion, node: &TopologyNode, running: &str) -> [String; 11] {
    // The API has one state for the time during a drain and after it.
    let is_drained = node.state == "draining" && !running.contains(&node.name);
    let state = if is_drained { "drained" } else { node.state.as_str() };
    let place = match region.state.as_str() {
        "serving" => region.name.clone(),
        state => format!("{} ({state})", region.name),
    };
    cells![
        node.name,
        place,
        format!("{state}{}", when(!node.reachable, ", does not respond")),
        node.rack,
        node.link,
        node.api,
        when(node.votes_in_control, "votes"),
        list(&node.groups),
        list(&node.holds),
        list(&node.leads),
        node.record_bytes.map(|bytes| DecimalBytes(bytes).to_string()),
    ]
}

fn removed(node: &RemovedNode) -> [String; 4] {
    let at = time(node.destroyed_ms);
    let keys = match (node.destroyed_ms, &node.attested_by) {
        (None, _) => "NOT DESTROYED: destroy its disk, and run `holdfast cluster record-destruction`".to_owned(),
        (Some(_), None) => format!("destroyed {at}: {}", list(&node.keys)),
        (Some(_), Some(by)) => format!("disk destroyed, stated by {by} {at}: {}", show::text(&node.evidence)),
    };
    cells![node.name, node.region, time(node.removed_ms), keys]
}

pub(super) fn losses(losses: LossList) -> String {
    if losses.regions.is_empty() {
        return "No region was fenced.".into();
    }
    let regions = losses.regions.iter().map(|one| {
        let fenced = time(one.fenced_ms);
        let last = time(one.last_change_ms);
        cells![one.region, one.state, fenced, time(one.forgotten_ms), last, one.late_changes, list(&one.only_there)]
    });
    let header =
        ["region", "state", "fenced", "forgotten", "received at least until", "late changes", "tenants only there"];
    let missing = losses.regions.iter().flat_map(|region| {
        let row =
            |one: &TenantLoss| cells![region.region, one.tenant, one.changes, time(one.first_ms), time(one.last_ms)];
        region.missing.iter().map(row)
    });
    let recordings = losses
        .regions
        .iter()
        .flat_map(|region| region.recordings.iter().map(move |one| cells![region.region, one.tenant, one.recordings]));
    [
        show::sparse_table(header, regions),
        show::section("Missing changes", ["region", "tenant", "changes", "first", "last"], missing),
        show::section("Recordings without their bytes", ["region", "tenant", "recordings"], recordings),
        format!("\n{}\n--json has the cut of each partition.", show::plain(&losses.notice)),
    ]
    .concat()
}
