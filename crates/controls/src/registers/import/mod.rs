//! Imports of CSV, SARIF and OSV. A file gives either all its changes, or its errors and no change.

mod csv;
mod osv;
mod report;
mod row;
mod sarif;
mod scan;
mod severity;

use super::evidence::{UNDATED_SUFFIX, is_undated};
use super::kinds::{self, ENQUIRY, RegisterKind, SCAN, SERVER, VULNERABILITY};
use super::values::{ValidationContext, new_violation, quote_excerpt};
use super::{content, dates};
use crate::types::{DateOrder, RegisterEntryInput, RegisterEvidenceInput, RegisterImportResult};
use api::limit::VIOLATIONS_MAX;
use api::problem::Violation;
use model::register::{EntryContent, RegisterChange, RegisterEntry};
use row::{ImportRow, ParsedLine, ROWS_MAX};
use sheets::FileEncoding;
use std::collections::BTreeMap;

pub struct ImportOptions {
    /// The server that a scanner's report is about.
    pub server: Option<String>,
    pub order: Option<DateOrder>,
    /// The date of the evidence that has none of its own, in Unix milliseconds.
    pub dated_ms: Option<u64>,
    pub is_sample: bool,
    /// Whether the changes are only counted.
    pub is_dry_run: bool,
}

/// The changes of the rows that were read so far.
#[derive(Default)]
struct ImportPlan {
    changes: Vec<RegisterChange>,
    counts: RegisterImportResult,
    /// The line that has described or closed each entry.
    line_by_id: BTreeMap<String, u64>,
}

/// Returns the changes that a file makes, or its errors by line.
pub fn plan_import(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    file: &[u8],
    options: &ImportOptions,
) -> Result<(Vec<RegisterChange>, RegisterImportResult), Vec<Violation>> {
    let (mut rows, scan) = read_rows(ctx, kind, file, options).map_err(|violation| vec![violation])?;
    rows.sort_by_key(|(line, _)| *line);
    let mut plan = ImportPlan::default();
    let mut errors = Vec::new();
    for (line, row) in rows {
        let row = row.map(|row| ImportRow { is_sample: options.is_sample.then_some(true).or(row.is_sample), ..row });
        let row = row.map(|mut row| {
            row.evidence.iter_mut().for_each(|evidence| apply_default_date(evidence, options.dated_ms));
            row
        });
        let describe = |violation: Violation| format!("{}: {}", violation.at, violation.message);
        if let Err(reason) = row.and_then(|row| plan.add_row(ctx, kind, line, row).map_err(describe)) {
            errors.push(new_violation(&format!("line {line}"), reason));
        }
    }
    if errors.len() > VIOLATIONS_MAX {
        let omitted = errors.split_off(VIOLATIONS_MAX - 1).len();
        errors.push(new_violation("file", format!("{omitted} more rows are faulty")));
    }
    plan.counts.evidence += u32::from(scan.is_some());
    plan.counts.encoding_guessed = !FileEncoding::detect(file).is_ok_and(FileEncoding::is_unicode);
    plan.changes.extend(scan);
    let mut undated = plan
        .changes
        .iter()
        .filter(|change| matches!(change, RegisterChange::Attest(_, evidence) if is_undated(evidence)));
    plan.counts.undated = undated.next().is_some();
    if errors.is_empty() { Ok((plan.changes, plan.counts)) } else { Err(errors) }
}

/// Gives undated evidence the default date of its file. If there is no default, marks the evidence as undated.
fn apply_default_date(evidence: &mut RegisterEvidenceInput, default_ms: Option<u64>) {
    evidence.dated_ms = evidence.dated_ms.or(default_ms);
    if evidence.dated_ms.is_none() {
        evidence.text = format!("{} {UNDATED_SUFFIX}", evidence.text);
    }
}

/// Returns the rows of a file, and the evidence of a scan that it gives.
fn read_rows(
    ctx: &ValidationContext<'_>,
    kind: &RegisterKind,
    file: &[u8],
    options: &ImportOptions,
) -> Result<(Vec<ParsedLine<ImportRow>>, Option<RegisterChange>), Violation> {
    let too_long = || new_violation("file", format!("it has more than {ROWS_MAX} rows or findings: split it"));
    // An import can carry evidence, so a tenant could answer its own enquiries with one.
    if kind.name == ENQUIRY {
        return Err(new_violation("kind", "enquiries are not imported: use `holdfast registers put`"));
    }
    let text = sheets::decode_document(file.to_vec());
    if kind.name != VULNERABILITY || !text.trim_start().starts_with(['{', '[']) {
        if options.server.is_some() {
            return Err(new_violation("server", "only a report of vulnerabilities in SARIF or OSV is about a server"));
        }
        let rows = csv::read_rows(kind, file, options.order).map_err(|reason| new_violation("header", reason))?;
        return if rows.len() > ROWS_MAX { Err(too_long()) } else { Ok((rows, None)) };
    }
    let report = scan::read_report(&text).map_err(|reason| new_violation("file", reason))?;
    if report.is_full() {
        return Err(too_long());
    }
    let server = options.server.as_deref();
    let dated_ms = report.dated_ms.or(options.dated_ms);
    if server.is_some() && !report.is_scan && report.findings.iter().all(|(_, finding)| finding.is_ok()) {
        return Err(new_violation("server", "a list of advisories shows no scan: import the report of a scanner"));
    }
    let mut rows = scan::to_rows(report.findings, server);
    for row in rows.iter_mut().filter_map(|(_, row)| row.as_mut().ok()) {
        if ctx.stored_entry(VULNERABILITY, &row.id).is_none() {
            row.fields.extend(dated_ms.map(|ms| ("seen".to_owned(), dates::format_day(ms))));
        }
    }
    let scan = server.map(|server| scan_evidence(ctx, server, &rows, file, dated_ms)).transpose()?;
    Ok((rows, scan))
}

/// Returns the evidence of a server's scan. It passes unless a finding is critical; the others have their deadlines.
fn scan_evidence(
    ctx: &ValidationContext<'_>,
    id: &str,
    rows: &[ParsedLine<ImportRow>],
    file: &[u8],
    dated_ms: Option<u64>,
) -> Result<RegisterChange, Violation> {
    let registered = ctx.stored_entry(SERVER, id).filter(|server| server.is_open()).zip(kinds::find_kind(SERVER));
    let (server, kind) = registered
        .ok_or_else(|| new_violation("server", format!("{} is not a registered server", quote_excerpt(id))))?;
    let severities = rows.iter().filter_map(|(_, row)| row.as_ref().ok()?.fields.get("severity"));
    let critical = severities.filter(|severity| severity.as_str() == "critical").count();
    let mut input = RegisterEvidenceInput {
        topic: SCAN.to_owned(),
        text: format!("{} findings, {critical} of them critical", rows.len()),
        passed: Some(critical == 0),
        dated_ms,
        sha256: Some(hex::encode(keyring::mac::sha256(file))),
    };
    apply_default_date(&mut input, None);
    Ok(RegisterChange::Attest(server.content.key(), content::validate_evidence(ctx, kind, &input)?))
}

impl ImportPlan {
    fn add_row(
        &mut self,
        ctx: &ValidationContext<'_>,
        kind: &RegisterKind,
        line: u64,
        row: ImportRow,
    ) -> Result<(), Violation> {
        let id = content::normalise_id(kind, &row.id);
        let stored = ctx.stored_entry(&kind.name, &id);
        let key = (kind.name.clone(), id.clone());
        if (row.is_entry || row.is_closed)
            && let Some(first) = self.line_by_id.insert(id.clone(), line)
        {
            return Err(new_violation("id", format!("{} is also on line {first}", quote_excerpt(&id))));
        }
        let is_open = stored.is_some_and(RegisterEntry::is_open);
        if row.is_closed && stored.is_some() && !is_open {
            self.counts.unchanged += 1;
            return Ok(());
        }
        if row.is_entry {
            let content =
                content::validate_entry(ctx, kind, &id, &merge_row(&row, stored.map(|entry| &entry.content)))?;
            if is_open && stored.is_some_and(|entry| entry.content == content) {
                self.counts.unchanged += u32::from(!row.is_closed);
            } else {
                self.counts.created += u32::from(stored.is_none());
                self.counts.changed += u32::from(stored.is_some());
                self.counts.reopened.extend((stored.is_some() && !is_open).then(|| id.clone()));
                for name in stored.iter().flat_map(|entry| removed_fields(&entry.content, &content)) {
                    *self.counts.removed.entry(name.to_owned()).or_default() += 1;
                }
                self.changes.push(RegisterChange::Put(content));
            }
        } else if !is_open || self.line_by_id.get(&id).is_some_and(|closed_on| *closed_on != line) {
            return Err(new_violation("id", format!("there is no open entry {}", quote_excerpt(&id))));
        }
        for evidence in &row.evidence {
            self.changes.push(RegisterChange::Attest(key.clone(), content::validate_evidence(ctx, kind, evidence)?));
            self.counts.evidence += 1;
        }
        self.counts.closed += u32::from(row.is_closed);
        self.changes.extend(row.is_closed.then_some(RegisterChange::Close(key)));
        Ok(())
    }
}

/// Returns the names of the values that an entry loses.
fn removed_fields<'a>(old: &'a EntryContent, new: &EntryContent) -> Vec<&'a str> {
    let fields = old.fields.keys().filter(|name| !new.fields.contains_key(*name)).map(String::as_str);
    fields.chain((old.expires_ms.is_some() && new.expires_ms.is_none()).then_some("expires")).collect()
}

/// Returns the stored content with the changes of a row.
fn merge_row(row: &ImportRow, stored: Option<&EntryContent>) -> RegisterEntryInput {
    let mut fields = stored.map(|stored| stored.fields.clone()).unwrap_or_default();
    fields.extend(row.fields.clone());
    RegisterEntryInput {
        title: row.title.clone(),
        owner: row.owner.clone(),
        fields,
        expires_ms: row.expires_ms.unwrap_or_else(|| stored.and_then(|stored| stored.expires_ms)),
        sample: row.is_sample.unwrap_or_else(|| stored.is_some_and(|stored| stored.is_sample)),
    }
}

/// Reads a file with every importer.
#[cfg(any(test, fuzzing))]
pub fn fuzz(file: &[u8]) {
    for kind in ["device", "categories", VULNERABILITY].into_iter().filter_map(kinds::find_kind) {
        let _ = csv::read_rows(kind, file, None);
    }
    if let Ok(report) = scan::read_report(&sheets::decode_document(file.to_vec())) {
        scan::to_rows(report.findings, None);
    }
}

#[cfg(test)]
mod tests {
    use super::fuzz;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    /// Returns JSON of any shape, with the names that the formats use.
    fn any_document() -> impl Strategy<Value = Value> {
        let names = "runs|tool|results|packages|package|vulnerabilities|groups|ids|id|ruleId|ruleIndex|severity|score";
        let leaves = prop_oneof![any::<i8>().prop_map(|number| json!(number)), ".{0,8}".prop_map(|text| json!(text))];
        leaves.prop_recursive(6, 40, 3, move |inner| {
            let lists = proptest::collection::vec(inner.clone(), 0..3).prop_map(|items| json!(items));
            prop_oneof![lists, proptest::collection::btree_map(names, inner, 0..4).prop_map(|members| json!(members))]
        })
    }

    proptest! {
        #[test]
        fn register_importers_never_panic_on_arbitrary_files(rest: Vec<u8>, cells in "[a-z0-9,;\"\n./ ]{0,80}", document in any_document()) {
            fuzz(&rest);
            fuzz(&[b"id,user,expires,patches,dated\n".as_slice(), cells.as_bytes(), rest.as_slice()].concat());
            let run = json!({"tool": document, "results": [document]});
            for report in [json!({"version": "2.1.0", "runs": [run]}), json!({"results": [document]}), document] {
                fuzz(report.to_string().as_bytes());
            }
        }
    }
}
