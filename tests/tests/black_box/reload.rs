//! A node reloads its pipeline's topology and lists, and keeps running with the last valid ones if they are invalid.

use crate::bed::{Bed, holdfast, rules, said, until};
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

fn has(bed: &Bed, folder: &str, text: &str) -> Option<()> {
    let mut files = std::fs::read_dir(bed.path(folder)).ok()?.flatten();
    files.any(|file| std::fs::read_to_string(file.path()).is_ok_and(|all| all.contains(text))).then_some(())
}

#[tokio::test]
async fn bad_files_raise_an_alert_at_a_new_sink_and_a_restart_uses_the_last_good_ones() {
    let rules = rules();
    let arguments = ["--regions", "eu", "--nodes", "1", "--rules", &rules];
    let write = |bed: &Bed, name: &str, text: &str| std::fs::write(bed.path(name), text).unwrap();
    let bed = Bed::start_changed(&arguments, |bed| {
        write(bed, "pipeline.toml", TOPOLOGY);
        write(bed, "threats.txt", "# one address a line\n203.0.113.9\n203.0.113.9\n");
        let text = std::fs::read_to_string(bed.config("eu-1")).unwrap();
        let wired = format!("[detection]\npipeline = \"{}\"", bed.path("pipeline.toml"));
        std::fs::write(bed.config("eu-1"), text.replace("[detection]", &wired)).unwrap();
    });
    let mut bed = bed.await;
    let admin = people::first(&bed, &bed.client("eu-1")).await;
    write(&bed, "pipeline.toml", &format!("{TOPOLOGY}{ALARMS}"));
    write(&bed, "threats.txt", "<html>Too many requests</html>\n");
    until("the alert at the new sink", async || has(&bed, "alarms/alert", "pipeline_file_refused")).await;
    let status = admin.get("/v1/pipeline").await.is(200).json();
    assert!(status["faults"][0].as_str().unwrap().contains("threats.txt:1: "), "{status}");

    bed.kill("eu-1");
    write(&bed, "pipeline.toml", "[sources.lines");
    write(&bed, "lines.log", "<38>1 - h sshd 1 - - Failed password for root from 203.0.113.9 port 22 ssh2\n");
    let checked = holdfast(&["check-config", &bed.config("eu-1")]);
    assert!(!checked.status.success() && said(&checked).contains("not TOML"), "{}", said(&checked));
    bed.restart("eu-1").await;
    until("the marked line", async || has(&bed, "marked/event", "listed")).await;
    let metrics = bed.plain("eu-1", "/metrics").await.unwrap().1;
    assert!(metrics.contains("holdfast_pipeline_refused_files 2"), "{metrics}");
    bed.assert_no_panic();
}
