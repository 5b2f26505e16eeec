//! The topology, plans and losses as text.

use crate::terminal::show::{self, cells, comma_list, format_time, text_if};
use indicatif::DecimalBytes;
use topology::types::{LossList, RemovedNode, TenantLoss, TopologyNode, TopologyPlan, TopologyRegion, TopologyView};

/// The number of ended changes that are shown without `--json`.
const FINISHED_MAX: usize = 5;

pub(super) fn format_plan(plan: &TopologyPlan) -> String {
    if plan.steps.is_empty() {
        return show::sanitise(&format!("Nothing to do: {}.", plan.title));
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
    show::join_lines(lines)
}

/// Returns the running change, and what the cluster waits for.
pub(super) fn progress_lines(view: &TopologyView) -> Vec<String> {
    let running = view.running.iter().map(|item| format!("Change {} is running: {}", item.id, item.title));
    let stalled = view.stalled.then(|| "STALLED for ten minutes; `holdfast cluster cancel` ends it".to_owned());
    running.chain(view.waiting.iter().map(|reason| format!("  waiting: {reason}"))).chain(stalled).collect()
}

pub(super) fn format_topology(view: TopologyView) -> String {
    let running = view.running.as_ref().map_or("", |item| item.title.as_str());
    let nodes =
        view.regions.iter().flat_map(|region| region.nodes.iter().map(move |item| node_row(region, item, running)));
    let header = ["node", "region", "state", "rack", "link", "api", "control", "groups", "holds", "leads", "records"];
    let tokens = view.invitations.iter().map(|item| cells![item.name, item.region, format_time(item.expires_ms)]);
    let finished = view.finished.iter().take(FINISHED_MAX);
    let finished = finished.map(|item| {
        cells![item.id, item.title, item.by, format_time(item.ended_ms), text_if(item.cancelled, "cancelled")]
    });
    let progress = show::join_lines(progress_lines(&view));
    [
        match view.epoch {
            0 => "not adopted: the nodes are those of cluster.toml\n".to_owned(),
            epoch => format!("topology of epoch {epoch}\n"),
        },
        show::sparse_table(header, nodes),
        show::section("Open tokens", ["node", "region", "expires"], tokens),
        show::section(
            "Removed nodes",
            ["node", "region", "removed", "keys"],
            view.removed_nodes.iter().map(removed_row),
        ),
        show::section("Last changes", ["id", "change", "by", "ended", ""], finished),
        format!("\n{}", format_healing(&view.healing)),
        format!("\n{}", if progress.is_empty() { "No change is running." } else { progress.as_str() }),
    ]
    .concat()
}

fn format_healing(healing: &topology::types::HealingView) -> String {
    let state = match healing.enabled {
        true => {
            format!("Healing is on: a node counts as dead after {}.", model::duration::format(healing.dead_after_ms))
        }
        false => "Healing is off.".into(),
    };
    show::join_lines([state].into_iter().chain(healing.waiting.iter().map(|reason| format!("  {reason}"))))
}

/// Returns the row of a node. `running` is the title of the running change.
fn node_row(region: &TopologyRegion, node: &TopologyNode, running: &str) -> [String; 11] {
    // The API has one state for the time during a drain and after it.
    let is_drained = node.state == "draining" && !running.contains(&node.name);
    let state = if is_drained { "drained" } else { node.state.as_str() };
    let region_label = match region.state.as_str() {
        "serving" => region.name.clone(),
        state => format!("{} ({state})", region.name),
    };
    cells![
        node.name,
        region_label,
        format!("{state}{}", text_if(!node.reachable, ", does not respond")),
        node.rack,
        node.link,
        node.api,
        text_if(node.votes_in_control, "votes"),
        comma_list(&node.groups),
        comma_list(&node.holds),
        comma_list(&node.leads),
        node.record_bytes.map(|bytes| DecimalBytes(bytes).to_string()),
    ]
}

fn removed_row(node: &RemovedNode) -> [String; 4] {
    let destroyed = format_time(node.destroyed_ms);
    let keys = match (node.destroyed_ms, &node.attested_by) {
        (None, _) => "NOT DESTROYED: destroy its disk, and run `holdfast cluster record-destruction`".to_owned(),
        (Some(_), None) => format!("destroyed {destroyed}: {}", comma_list(&node.keys)),
        (Some(_), Some(by)) => format!("disk destroyed, stated by {by} {destroyed}: {}", show::to_text(&node.evidence)),
    };
    cells![node.name, node.region, format_time(node.removed_ms), keys]
}

pub(super) fn format_losses(losses: LossList) -> String {
    if losses.regions.is_empty() {
        return "No region was fenced.".into();
    }
    let regions = losses.regions.iter().map(|item| {
        let fenced = format_time(item.fenced_ms);
        let last = format_time(item.last_change_ms);
        cells![
            item.region,
            item.state,
            fenced,
            format_time(item.forgotten_ms),
            last,
            item.late_changes,
            comma_list(&item.only_there)
        ]
    });
    let header =
        ["region", "state", "fenced", "forgotten", "received at least until", "late changes", "tenants only there"];
    let missing = losses.regions.iter().flat_map(|region| {
        let row = |item: &TenantLoss| {
            cells![region.region, item.tenant, item.changes, format_time(item.first_ms), format_time(item.last_ms)]
        };
        region.missing.iter().map(row)
    });
    let recordings = losses.regions.iter().flat_map(|region| {
        region.recordings.iter().map(move |item| cells![region.region, item.tenant, item.recordings])
    });
    [
        show::sparse_table(header, regions),
        show::section("Missing changes", ["region", "tenant", "changes", "first", "last"], missing),
        show::section("Recordings without their bytes", ["region", "tenant", "recordings"], recordings),
        format!("\n{}\n--json has the cut of each partition.", show::sanitise(&losses.notice)),
    ]
    .concat()
}
