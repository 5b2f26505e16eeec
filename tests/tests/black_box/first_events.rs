//! The alerts for Prometheus, with the series that a new node really has.

use crate::bed::{Bed, said, until};
use std::fs;
use std::process::Command;

#[tokio::test]
async fn alerts_fire_on_the_first_event_after_a_start() {
    let bed = Bed::start_changed(&["--regions", "eu", "--nodes", "1"], |bed| {
        let pipeline = bed.path("pipeline.toml");
        fs::write(&pipeline, "[sinks.desk]\ntype = 'directory'\ninputs = ['alerts']\nfolder = 'desk'\n").unwrap();
        let text = fs::read_to_string(bed.config("eu-1")).unwrap();
        fs::write(bed.config("eu-1"), format!("{text}\n[detection]\npipeline = '{pipeline}'\n")).unwrap();
    });
    let bed = bed.await;
    let scraped = until("the series of the sink's task", async || {
        bed.plain("eu-1", "/metrics").await.map(|(_, text)| text).filter(|text| text.contains("\"sink/desk\""))
    });
    fs::write(bed.path("scraped"), scraped.await).unwrap();
    let mut check = Command::new("tests/black_box/first_events.py");
    let output = check.args(["../deploy/alerts.yml", &bed.path("scraped")]).output().unwrap();
    assert!(output.status.success(), "{}", said(&output));
}
