//! `holdfast searches`: the jobs that run searches and hunts, their progress and their results.

use crate::connection::{Client, Remote, Response};
use crate::terminal::show::{self, cells, event_message, format_time, sanitise, text_if, to_text};
use anyhow::{Context as _, Result, bail, ensure};
use clap::Subcommand;
use detection::Alert;
use holdfast_client::encode;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use siem::types::{JobList, JobState, JobView};
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(300);
const PAGE_ROWS: usize = 1000;
/// The maximum length of a table cell, in characters.
const CELL_CHARACTERS_MAX: usize = 60;
/// The maximum length of a cell in the columns with long texts, in characters.
const MESSAGE_CHARACTERS_MAX: usize = 240;
/// The columns that are shown for a search by terms.
const COLUMNS: [&str; 8] = ["time", "tenant", "operation", "status", "user_name", "src_address", "host", "message"];

#[derive(Subcommand)]
pub enum Command {
    /// List the searches and hunts that are running or ended within the last hour.
    List,
    /// Wait for a search or hunt, and print its result.
    Show {
        /// The id, as `list` shows it.
        id: String,
    },
    /// Cancel a running search or hunt, or discard the result of one that has ended.
    Cancel {
        /// The id, as `list` shows it.
        id: String,
    },
}

pub async fn run(remote: &Remote, command: Command) -> Result<()> {
    let client = remote.connect().await?;
    match command {
        Command::List => remote.print(&client.get("/v1/events/jobs").await?, |response: JobList| {
            let row = |job: JobView| {
                let files = format!("{} of {}", job.files_done, job.files_total);
                cells![
                    job.id,
                    job.kind,
                    job.state,
                    job.tenant,
                    truncate_cell("query", &job.question, false),
                    files,
                    job.rows_matched
                ]
            };
            show::table(
                ["id", "kind", "state", "tenant", "query", "files", "found"],
                response.jobs.into_iter().map(row),
            )
        }),
        Command::Show { id } => print_result(remote, &client, fetch_page(&client, &id, 0).await?, false).await,
        Command::Cancel { id } => client.delete(&path(&id)).await.map(drop),
    }
}

fn path(id: &str) -> String {
    format!("/v1/events/jobs/{}", encode(id))
}

async fn fetch_page(client: &Client, id: &str, after: usize) -> Result<Response> {
    client.get(&format!("{}?after={after}&limit={PAGE_ROWS}", path(id))).await
}

/// Waits until a job has ended, and shows its progress. Ctrl-C cancels the job.
pub(super) async fn wait_for_job(client: &Client, mut response: Response) -> Result<Response> {
    let bar =
        ProgressBar::new(0).with_style(ProgressStyle::with_template("{bar:30} {pos}/{len} files, {msg} [{elapsed}]")?);
    while let job @ JobView { state: JobState::Running, .. } = response.parse()? {
        bar.set_length(job.files_total);
        bar.set_position(job.files_done);
        bar.set_message(format!("{} read, {} found", job.rows_read, job.rows_matched));
        tokio::select! {
            biased;
            _ = tokio::signal::ctrl_c() => {
                bar.finish_and_clear();
                client.delete(&path(&job.id)).await?;
                bail!("cancelled");
            }
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        response = fetch_page(client, &job.id, 0).await?;
    }
    bar.finish_and_clear();
    Ok(response)
}

/// Waits for a job, and prints all pages of its result. With `full`, long texts are not shortened.
pub async fn print_result(remote: &Remote, client: &Client, started: Response, full: bool) -> Result<()> {
    let mut response = wait_for_job(client, started).await?;
    let mut job: JobView = response.parse()?;
    ensure!(job.state == JobState::Done, "{}: {}", to_text(&job.state), to_text(&job.problem));
    let mut rows = std::mem::take(&mut job.rows);
    while let Some(after) = job.next {
        response = fetch_page(client, &job.id, after).await?;
        job = response.parse()?;
        rows.append(&mut job.rows);
    }
    if remote.json {
        response.0["rows"] = rows.into();
        return remote.print(&response, |_: Value| String::new());
    }
    let count = rows.len();
    let columns = job.columns.iter().map(String::as_str).collect::<Vec<_>>();
    if job.kind == "hunt" {
        println!("{}", format_alerts(&Response(rows.into()).parse::<Vec<Alert>>().context("the alerts of the hunt")?));
    } else if COLUMNS.iter().all(|column| columns.contains(column)) {
        // A search by terms returns every column; only the most useful ones are shown.
        rows.iter_mut().for_each(|row| row["message"] = event_message(row).into());
        println!("{}", format_rows(&COLUMNS, &rows, full));
    } else {
        println!("{}", format_rows(&columns, &rows, full));
    }
    println!("{count} found{}; {} events read", text_if(job.truncated, " (there are more)"), job.rows_read);
    job.notes.iter().for_each(|note| println!("{}", sanitise(note)));
    for (file, reason) in &job.broken {
        eprintln!("holdfast: skipped a broken file, events may be missing: {file}: {reason}");
    }
    Ok(())
}

fn format_alerts(alerts: &[Alert]) -> String {
    let row = |alert: &Alert| {
        let group: Vec<&str> = alert.group_key.values().map(String::as_str).collect();
        let id: String = to_text(&alert.id).chars().take(16).collect();
        cells![format_time(alert.last_ms), alert.severity, *alert.rule.title, group.join(" "), alert.events.len(), id]
    };
    show::table(["last event", "severity", "rule", "group", "events", "alert"], alerts.iter().map(row))
}

fn truncate_cell(column: &str, text: &str, full: bool) -> String {
    let limit = match column {
        _ if full => usize::MAX,
        "message" | "raw" | "fields" => MESSAGE_CHARACTERS_MAX,
        _ => CELL_CHARACTERS_MAX,
    };
    text.char_indices().nth(limit).map_or_else(|| sanitise(text), |(end, _)| sanitise(&text[..end]) + "…")
}

fn format_rows(columns: &[&str], rows: &[Value], full: bool) -> String {
    let mut table = show::empty_table(columns.iter().copied());
    // The table is as wide as the terminal. Longer cells are wrapped.
    table.set_content_arrangement(comfy_table::ContentArrangement::Dynamic);
    let flat = |value: &Value| value.as_array().map_or_else(|| to_text(value), show::comma_list);
    for row in rows {
        table.add_row(columns.iter().map(|name| truncate_cell(name, &flat(&row[*name]), full)));
    }
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_in_search_results_are_removed() {
        let row = serde_json::json!({"message": "a\u{1b}[2Jb"});
        assert!(!format_rows(&["message"], &[row], false).contains('\u{1b}'));
    }
}
