//! `holdfast controls attest`: the evidence of a whole company from one file.

use super::registers::{file_sha256, parse_date};
use crate::connection::{Client, Remote, Response};
use crate::terminal::show;
use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use controls::registers::values;
use controls::types::RegisterEvidenceInput;
use holdfast_client::encode;
use iam::types::{AccessPersonChanges, Attestation, AttestedDocument};
use serde_json::{Value, json};
use sheets::ImportFile;
use std::path::{Path, PathBuf};

const COLUMNS: [&str; 9] = ["kind", "id", "topic", "passed", "dated", "text", "file", "sha256", "until"];
const ROWS_MAX: usize = 5_000;
/// The kind of the rows about people. Their topics are attestations of the access policy.
const PERSON_KIND: &str = "person";

#[derive(Args)]
#[command(after_help = "The columns are kind, id, topic, passed and dated, and any of text, file, sha256 and until.\n\
    A cell of ids or topics may have several, separated by spaces. The kind `person` attests a login.\n\n\
    Example:\n  \
    kind,id,topic,passed,dated,file\n  \
    site,fra1,fire water,yes,2027-01-04,inspection.pdf\n  \
    person,acme-ann,nda,yes,2026-03-01,nda-ann.pdf")]
pub struct AttestFileArgs {
    /// The CSV file. The paths in it are relative to its folder.
    file: PathBuf,
}

/// The evidence of one row on one topic of one entry or person.
struct EvidenceRow {
    line: u64,
    kind: String,
    id: String,
    evidence: RegisterEvidenceInput,
    until_ms: Option<u64>,
}

pub async fn run(remote: &Remote, AttestFileArgs { file }: &AttestFileArgs) -> Result<()> {
    let statements = read_rows(file).with_context(|| file.display().to_string())?;
    let client = &remote.connect().await?;
    let login = client.me().await?.user.login;
    let mut recorded = 0;
    let mut errors = Vec::new();
    for statement in &statements {
        if statement.kind == PERSON_KIND && statement.id == login {
            eprintln!(
                "line {}: another administrator records your own '{}'",
                statement.line,
                show::sanitise(&statement.evidence.topic)
            );
            continue;
        }
        match send(client, statement).await {
            Ok(_) => recorded += 1,
            Err(error) => errors.push(format!(
                "line {}: {} {}: {}",
                statement.line,
                statement.kind,
                statement.id,
                error.root_cause()
            )),
        }
    }
    let text = format!("Recorded {recorded} of {} statements.", statements.len());
    remote.print(&Response(json!({"recorded": recorded, "faults": errors})), |_: Value| text)?;
    ensure!(errors.is_empty(), "fix these rows, and run the command again:\n{}", show::join_lines(&errors));
    Ok(())
}

async fn send(client: &Client, EvidenceRow { kind, id, evidence, until_ms, .. }: &EvidenceRow) -> Result<Response> {
    if kind != PERSON_KIND {
        return client.post(&format!("/v1/registers/{}/{}/evidence", encode(kind), encode(id)), evidence).await;
    }
    let name = evidence.topic.clone();
    let mut changes = AccessPersonChanges::default();
    match evidence.sha256.clone().zip(evidence.dated_ms) {
        _ if evidence.passed == Some(false) => changes.withdrawn.push(name),
        Some((sha256, dated_ms)) => {
            let how = Some(evidence.text.clone()).filter(|text| !text.is_empty()).unwrap_or_else(|| "on file".into());
            changes.attested.insert(name.clone(), Attestation { how, until_ms: *until_ms });
            changes.documents.insert(name, AttestedDocument { sha256, dated_ms });
        }
        None => bail!("name the document in the column `file` or `sha256`"),
    }
    client.patch(&format!("/v1/access/people/{}", encode(id)), &changes).await
}

/// Reads all rows. The error lists every invalid one.
fn read_rows(path: &Path) -> Result<Vec<EvidenceRow>> {
    let Ok(ImportFile::Csv(sheet)) = ImportFile::open(std::fs::File::open(path)?, "kind") else {
        bail!("expected a CSV file whose header has the column `kind`");
    };
    let names: Vec<String> = sheet.column_names().iter().map(|name| name.trim().to_lowercase()).collect();
    let is_known = |name: &&String| name.is_empty() || name.starts_with('#') || COLUMNS.contains(&name.as_str());
    if let Some(name) = names.iter().find(|name| !is_known(name)) {
        bail!("the column {} is not one of {}", values::quote_excerpt(name), COLUMNS.join(", "));
    }
    let mut statements = Vec::new();
    let mut errors = Vec::new();
    for (number, row) in sheet.enumerate() {
        let row = row?;
        ensure!(number < ROWS_MAX, "it has more than {ROWS_MAX} rows: split it");
        match expand_row(path, &names, &row) {
            Ok(expanded) => statements.extend(expanded),
            Err(error) => errors.push(format!("line {}: {error:#}", row.line)),
        }
    }
    ensure!(errors.is_empty(), "nothing was recorded:\n{}", show::join_lines(&errors));
    Ok(statements)
}

fn expand_row(path: &Path, names: &[String], row: &sheets::CsvRow) -> Result<Vec<EvidenceRow>> {
    ensure!(!row.has_unclosed_quote, "a quote is never closed");
    let has_extra_cells = row.cells.iter().skip(names.len()).any(|cell| !cell.trim().is_empty());
    ensure!(!has_extra_cells, "a value has no column: put quotes around values that contain the delimiter");
    let cell = |name: &str| {
        let text = row.cells.get(names.iter().position(|column| column == name)?)?.trim();
        Some(text).filter(|text| !text.is_empty())
    };
    let required = |name: &str| cell(name).with_context(|| format!("`{name}` is missing"));
    let sha256 = match (cell("file"), cell("sha256")) {
        (Some(_), Some(_)) => bail!("give `file` or `sha256`, and not both"),
        (Some(file), None) => Some(file_sha256(&path.with_file_name(".").join(file))?),
        (None, hash) => hash.map(values::parse_sha256).transpose().map_err(anyhow::Error::msg)?,
    };
    let evidence = RegisterEvidenceInput {
        topic: String::new(),
        text: cell("text").or(cell("file")).unwrap_or_default().to_owned(),
        passed: Some(values::parse_flag(required("passed")?).map_err(anyhow::Error::msg)?),
        dated_ms: Some(parse_date(required("dated")?)?),
        sha256,
    };
    let kind = required("kind")?.to_lowercase();
    let until_ms = cell("until").map(parse_date).transpose()?;
    ensure!(until_ms.is_none() || kind == PERSON_KIND, "only the attestation of a person has `until`");
    let mut statements = Vec::new();
    for id in required("id")?.split_whitespace() {
        for topic in required("topic")?.split_whitespace() {
            let evidence = RegisterEvidenceInput { topic: topic.to_owned(), ..evidence.clone() };
            statements.push(EvidenceRow { line: row.line, kind: kind.clone(), id: id.to_owned(), evidence, until_ms });
        }
    }
    Ok(statements)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evidence_csv_expands_multi_value_cells_into_separate_entries() {
        let folder = tempfile::tempdir().unwrap();
        let read = |rows: &str| {
            std::fs::write(folder.path().join("e.csv"), format!("\u{feff}Kind;ID;topic;passed;dated;file\r\n{rows}"))
                .unwrap();
            read_rows(&folder.path().join("e.csv"))
        };
        let statements = read("site;a b;fire water;ja;2027-01-04;e.csv\r\n").unwrap();
        let pairs =
            Vec::from_iter(statements.iter().map(|statement| format!("{} {}", statement.id, statement.evidence.topic)));
        assert_eq!(pairs, ["a fire", "a water", "b fire", "b water"]);
        assert!(statements[0].evidence.sha256.is_some());
        let error = read("site;a;fire;yes;;\r\nperson;ann;nda;on Monday;2027-01-04;\r\n").err().unwrap().to_string();
        assert!(
            error.contains("line 2: `dated` is missing") && error.contains("line 3: 'on Monday' is neither"),
            "{error}"
        );
    }
}
