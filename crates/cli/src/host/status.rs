//! `holdfast status`: the whole cluster on one screen.

use crate::connection::{Remote, Response};
use crate::terminal::show;
use anyhow::Result;
use clap::Args;
use node::types::{StatusFinding, StatusLevel, StatusReport};

/// The number of places that a line names.
const PLACES_MAX: usize = 4;

#[derive(Args)]
#[command(after_help = "The exit code is that of a monitoring plugin: 0 ok, 1 warning, 2 critical, 3 unknown.")]
pub struct Status {
    #[command(flatten)]
    remote: Remote,
}

impl Status {
    pub async fn run(self) -> Result<()> {
        let asked = async { self.remote.connect().await?.read("/v1/status").await };
        let report = asked.await.unwrap_or_else(|error| {
            let (level, text, next) =
                (StatusLevel::Unknown, format!("{error:#}"), Some("check the address and the login".into()));
            StatusReport {
                cluster: String::new(),
                level,
                findings: vec![StatusFinding { level, area: "nodes".into(), places: Vec::new(), text, next }],
            }
        });
        self.remote.print(&Response(serde_json::json!(report)), |all: StatusReport| {
            show::lines(all.findings.iter().flat_map(lines))
        })?;
        std::process::exit(match report.level {
            StatusLevel::Ok => 0,
            StatusLevel::Warning => 1,
            StatusLevel::Critical => 2,
            StatusLevel::Unknown => 3,
        })
    }
}

fn lines(StatusFinding { level, area, places, text, next }: &StatusFinding) -> Vec<String> {
    let places = match places.len() {
        0 => String::new(),
        1..=PLACES_MAX => format!("{}: ", places.join(", ")),
        count => format!("{} and {} more: ", places[..PLACES_MAX].join(", "), count - PLACES_MAX),
    };
    let first = format!("{:<9}{area:<13}{places}{text}", show::text(level).to_uppercase());
    [first].into_iter().chain(next.iter().map(|next| format!("{:22}next: {next}", ""))).collect()
}
