//! `holdfast subjects readers`: the accounts that have read a person's records and recordings.

use crate::connection::{Client, Remote, Response};
use crate::terminal::show::{self, cells, format_time};
use anyhow::{Result, ensure};
use controls::types::{ReaderDoubt, SubjectReader, SubjectReaders, UnsearchedLog};
use holdfast_client::encode;

/// Prints the readers of all pages, and then fails if a part of the logs was not searched.
pub(super) async fn run(remote: &Remote, client: &Client, id: &str) -> Result<()> {
    let mut merged = SubjectReaders::default();
    let mut query = String::new();
    loop {
        let page: SubjectReaders =
            client.get(&format!("/v1/subject-requests/{}/readers{query}", encode(id))).await?.parse()?;
        merged.readers.extend(page.readers);
        merged.unsearched.extend(page.unsearched);
        SubjectReader::merge(&mut merged.readers);
        let Some(token) = page.next_page_token else { break };
        query = format!("?page_token={token}");
    }
    remote.print(&Response(serde_json::json!(merged)), |merged: SubjectReaders| format_readers(&merged.readers))?;
    ensure_complete(&merged.unsearched)
}

fn format_readers(readers: &[SubjectReader]) -> String {
    let row = |reader: &SubjectReader| {
        let certainty = match reader.doubt {
            None => "yes",
            Some(ReaderDoubt::NoKeys) => "perhaps: the log has no keys for SQL",
            Some(ReaderDoubt::KeysErased) => "perhaps: the list of keys was erased",
            Some(ReaderDoubt::Purged) => "perhaps: a purged recording that may have been anybody's",
            Some(ReaderDoubt::NameReused) => "perhaps: another table has had this name",
        };
        cells![
            reader.account,
            reader.table,
            reader.route,
            reader.region,
            reader.reads,
            format_time(reader.first_ms),
            format_time(reader.last_ms),
            certainty
        ]
    };
    let header = ["account", "table", "route", "region", "reads", "first", "last", "this person"];
    show::table_or("No readers were found.", header, readers.iter().map(row))
}

fn ensure_complete(unsearched: &[UnsearchedLog]) -> Result<()> {
    let line = |UnsearchedLog { region, reason, until_ms }: &UnsearchedLog| {
        let period = until_ms.map(|ms| format!(" until {}", format_time(ms))).unwrap_or_default();
        format!("  region {region}{period}: {reason}")
    };
    ensure!(
        unsearched.is_empty(),
        "there may be further readers in:\n{}",
        show::join_lines(unsearched.iter().map(line))
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_subject_access_report_fails_if_region_is_unreachable() {
        let unreachable = UnsearchedLog { region: "us".into(), reason: "it does not respond".into(), until_ms: None };
        assert!(ensure_complete(&[unreachable]).unwrap_err().to_string().contains("region us: it does not respond"));
        assert!(ensure_complete(&[]).is_ok());
    }
}
