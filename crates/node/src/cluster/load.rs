//! The processor time, memory and errors of a node.

use prometheus::core::Collector as _;
use replica::Node;
use replica::call::{Call, CallRegistry};
use rustix::time::{ClockId, clock_gettime};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use transport::Peer;

/// The resource use of a node's process. The counters restart at 0 with the process.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct ProcessLoad {
    pub processor_seconds: f64,
    pub resident_bytes: Option<f64>,
    /// The number of responses with a status from 500 on, except to health checks.
    pub errors: f64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ReadLoad;

impl Call for ReadLoad {
    const NAME: &'static str = "cluster.load";
    const TIMEOUT: Duration = Duration::from_secs(1);
    const CROSSES_REGIONS: bool = true;
    type Response = ProcessLoad;
}

pub(crate) fn register(calls: &mut CallRegistry, node: &Arc<Node>) {
    calls.register(node, |node, _: Peer, ReadLoad| async move {
        let cpu_time = clock_gettime(ClockId::ProcessCPUTime);
        let processor_seconds = cpu_time.tv_sec as f64 + cpu_time.tv_nsec as f64 / 1e9;
        Some(ProcessLoad { processor_seconds, resident_bytes: resident_bytes(), errors: server_error_count(&node) })
    });
}

pub(crate) fn resident_bytes() -> Option<f64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"))?;
    Some(kib.trim().parse::<f64>().ok()? * 1024.0)
}

fn server_error_count(node: &Node) -> f64 {
    let mut count = 0.0;
    for metric in node.metrics.requests.collect().iter().flat_map(|family| family.get_metric()) {
        let labels = metric.get_label();
        if labels.iter().any(|label| label.name() == "status" && matches!(label.value(), "500" | "503" | "other_5xx"))
            && !labels.iter().any(|label| matches!(label.value(), "/healthz" | "/readyz"))
        {
            count += metric.get_counter().get_value();
        }
    }
    count
}
