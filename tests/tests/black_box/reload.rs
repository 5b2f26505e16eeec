//! A node reloads its pipeline's topology and lists, and keeps running with the last valid ones if they are invalid.

use crate::harness::{TestCluster, holdfast, output_text, rule_pack_path, wait_until};
use crate::people;

const TOPOLOGY: &str = r#"
[sources.lines]
type = "file"
paths = ["lines.log"]
format = "syslog"
poll_milliseconds = 50

[transforms.threats]
type = "enrich"
inputs = ["lines"]
list = "threats.txt"
field = "src_endpoint.ip"
into = "threat"
matches = "network"

[sinks.marked]
type = "directory"
inputs = ["threats"]
folder = "marked"
"#;
const ALARMS: &str = "[sinks.alarms]\ntype = 'directory'\ninputs = ['alerts']\nfolder = 'alarms'\n";

fn folder_contains(cluster: &TestCluster, folder: &str, text: &str) -> Option<()> {
    let mut files = std::fs::read_dir(cluster.path(folder)).ok()?.flatten();
    files.any(|file| std::fs::read_to_string(file.path()).is_ok_and(|content| content.contains(text))).then_some(())
}

#[tokio::test]
async fn invalid_pipeline_file_raises_alert_and_last_valid_one_stays() {
    let rules = rule_pack_path();
    let arguments = ["--regions", "eu", "--nodes", "1", "--rules", &rules];
    let write = |cluster: &TestCluster, name: &str, text: &str| std::fs::write(cluster.path(name), text).unwrap();
    let cluster = TestCluster::start_configured(&arguments, |cluster| {
        write(cluster, "pipeline.toml", TOPOLOGY);
        write(cluster, "threats.txt", "# one address a line\n203.0.113.9\n203.0.113.9\n");
        let text = std::fs::read_to_string(cluster.config_path("eu-1")).unwrap();
        let with_pipeline = format!("[detection]\npipeline = \"{}\"", cluster.path("pipeline.toml"));
        std::fs::write(cluster.config_path("eu-1"), text.replace("[detection]", &with_pipeline)).unwrap();
    });
    let mut cluster = cluster.await;
    let admin = people::login_first_admin(&cluster, &cluster.client("eu-1")).await;
    write(&cluster, "pipeline.toml", &format!("{TOPOLOGY}{ALARMS}"));
    write(&cluster, "threats.txt", "<html>Too many requests</html>\n");
    wait_until("the alert at the new sink", async || {
        folder_contains(&cluster, "alarms/alert", "pipeline_file_refused")
    })
    .await;
    let status = admin.get("/v1/pipeline").await.assert_status(200).json();
    assert!(status["faults"][0].as_str().unwrap().contains("threats.txt:1: "), "{status}");

    cluster.kill("eu-1");
    write(&cluster, "pipeline.toml", "[sources.lines");
    write(&cluster, "lines.log", "<38>1 - h sshd 1 - - Failed password for root from 203.0.113.9 port 22 ssh2\n");
    let checked = holdfast(&["check-config", &cluster.config_path("eu-1")]);
    assert!(!checked.status.success() && output_text(&checked).contains("not TOML"), "{}", output_text(&checked));
    cluster.restart("eu-1").await;
    wait_until("the marked line", async || folder_contains(&cluster, "marked/event", "listed")).await;
    let metrics = cluster.http_get("eu-1", "/metrics").await.unwrap().1;
    assert!(metrics.contains("holdfast_pipeline_refused_files 2"), "{metrics}");
    cluster.assert_no_panic();
}
