//! `holdfast status`: the whole cluster and the deadlines on one screen.

use crate::connection::{Remote, Response, error_kind};
use crate::terminal::show;
use anyhow::Result;
use clap::Args;
use holdfast_client::Kind;
use node::types::{StatusFinding, StatusLevel, StatusReport, StatusScope};

/// The maximum number of nodes or regions that a line names.
const PLACES_MAX: usize = 4;

#[derive(Args)]
#[command(after_help = "Every login sees its deadlines, and the platform's staff also see the cluster.\n\
    The exit code is that of a monitoring plugin: 0 ok, 1 warning, 2 critical, 3 unknown.")]
pub struct StatusArgs {
    #[command(flatten)]
    remote: Remote,
}

impl StatusArgs {
    pub async fn run(self) -> Result<()> {
        let request = async { self.remote.connect().await?.read("/v1/status").await };
        let report = request.await.unwrap_or_else(|error| {
            let level = StatusLevel::Unknown;
            let text = format!("{error:#}");
            let (area, next) = error_advice(&error);
            let area = area.into();
            let next = next.map(str::to_owned);
            let findings =
                vec![StatusFinding { level, area, places: Vec::new(), text, next, due_ms: None, kind: None }];
            StatusReport { cluster: String::new(), level, scope: StatusScope::Own, findings }
        });
        self.remote.print(&Response(serde_json::json!(report)), |status: StatusReport| {
            show::join_lines(status.findings.iter().flat_map(finding_lines))
        })?;
        std::process::exit(match report.level {
            StatusLevel::Ok => 0,
            StatusLevel::Warning => 1,
            StatusLevel::Critical => 2,
            StatusLevel::Unknown => 3,
        })
    }
}

/// Returns the area of a failed request, and the next step unless the error says it.
fn error_advice(error: &anyhow::Error) -> (&'static str, Option<&'static str>) {
    use Kind::{SessionExpired, SessionInvalid, SessionIpMismatch, SessionRevoked};
    match error_kind(error) {
        Some(Kind::MustChangePassword) => ("login", Some("holdfast account change-password")),
        Some(Kind::MfaRequired) => ("login", Some("log in with a one-time code, or holdfast account change-totp")),
        Some(SessionExpired | SessionInvalid | SessionIpMismatch | SessionRevoked) => {
            ("login", Some("log in again, or give a valid token"))
        }
        Some(Kind::Forbidden) => ("login", Some("use a login with the platform's role platform-admin, soc or auditor")),
        None if error.downcast_ref::<holdfast_client::Error>().is_some() => {
            ("nodes", Some("check the address, the CA, and that the node runs; its /readyz says why it waits"))
        }
        _ => ("nodes", None),
    }
}

fn finding_lines(StatusFinding { level, area, places, text, next, due_ms, .. }: &StatusFinding) -> Vec<String> {
    let places = match places.len() {
        0 => String::new(),
        1..=PLACES_MAX => format!("{}: ", places.join(", ")),
        count => format!("{} and {} more: ", places[..PLACES_MAX].join(", "), count - PLACES_MAX),
    };
    let label = match level {
        StatusLevel::Ok if due_ms.is_some() => "DUE".to_owned(),
        StatusLevel::Ok if area == "scope" => "NOTE".to_owned(),
        _ => show::to_text(level).to_uppercase(),
    };
    let first = format!("{label:<9}{area:<13}{places}{text}");
    [first].into_iter().chain(next.iter().map(|next| format!("{:22}next: {next}", ""))).collect()
}
