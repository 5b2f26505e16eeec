//! The printable report for a period: one HTML page without scripts, which loads nothing.

use super::html::HtmlWriter;
use super::labels::{self, SAMPLE_MARK, format_day, format_duration, format_minute, strip_commands};
use super::report_data::{ReportData, ThirdParty};
use crate::status::NOT_ASSESSED;
use crate::types::{Assessment, CheckState, MeasureGap, MeasureState, MeasureView};
use audit::evidence::{BundleVerdict, EvidenceBundle};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

const TITLE: &str = "Technical and organisational measures";
const HEAD: &str = "<!doctype html>\n<html lang=en><head><meta charset=utf-8>\n\
    <meta http-equiv=Content-Security-Policy content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
    <meta name=viewport content=\"width=device-width, initial-scale=1\">\n";
const STATES: [MeasureState; 6] = [
    MeasureState::Satisfied,
    MeasureState::Failed,
    MeasureState::NoEvidence,
    MeasureState::Waiting,
    MeasureState::RiskAccepted,
    MeasureState::NotApplicable,
];
const GAP_COLUMNS: [&str; 5] = ["Measures", "State", "From", "Until", "Finding"];
const UNASSESSED: &str = "Nothing was assessed: the assessments had not begun, or were interrupted.";
/// The terms of the report.
const LEGEND: [(&str, &str); 5] = [
    ("Satisfied:", "all checks of the measure have passed, recently enough. Silence never counts as a pass."),
    ("In part:", "the checks have passed, but cover only a part of the measure. The report names the rest."),
    ("Enforced:", "the platform refuses violations, or does the thing itself. It tries or observes that regularly."),
    ("Evidenced:", "the platform records and compares the reports of others. It does not enforce the measure."),
    ("Organisational:", "people carry the measure out, and attest it. The platform keeps owner, date and deadline."),
];

/// Builds the chapters of the report, each with the markup of its link and the tag of its heading.
macro_rules! parts {
    ($($id:literal: $title:literal),*) => { [$((concat!("a href=#", $id), concat!("h2 id=", $id), $title)),*] };
}
const CHAPTERS: [(&str, &str, &str); 9] = parts![
    "gaps": "Gaps", "reviews": "Missed reviews", "open": "Measures that are not satisfied", "exceptions": "Exceptions",
    "part": "Measures that hold in part", "processors": "Sub-processors", "certificates": "Certificates",
    "measures": "The measures", "appendix": "Appendix: each measure with its checks"
];
/// The number of failed measures on the first page, and of gaps before the appendix.
const FAILURES_MAX: usize = 5;
const GAPS_MAX: usize = 25;
pub(super) const PREVIEW_PROOF: &str =
    "None: this is a preview. Ask for the report that is made from the signed bundle.";

/// Renders a bundle that has passed its verification. Also returns the states in it.
pub fn render_bundle(file: &[u8], verdict: &BundleVerdict) -> serde_json::Result<(String, Assessment)> {
    let mut data: ReportData = serde_json::from_str(serde_json::from_slice::<EvidenceBundle>(file)?.content.get())?;
    if let Some(subject) = &verdict.subject {
        data.period_ms = subject.from_ms..subject.until_ms;
        data.assessment.sample = subject.sample;
    }
    // Earlier releases wrote no `in_part`.
    data.assessment
        .measures
        .iter_mut()
        .for_each(|measure| measure.in_part = measure.state == MeasureState::Satisfied && measure.lowered.is_some());
    let signers =
        Vec::from_iter([&verdict.origin].into_iter().chain(verdict.countersignatures.keys()).map(String::as_str))
            .join(", ");
    let proof = format!(
        "Made from the verified bundle with the SHA-256 {}, signed by {signers}.",
        hex::encode(keyring::mac::sha256(file))
    );
    Ok((render_report(&data, &proof), data.assessment))
}

pub(super) fn render_report(data: &ReportData, proof: &str) -> String {
    let mut page = HtmlWriter::default();
    let measures = &data.assessment.measures;
    let gaps = gap_rows(data);
    let mark = if data.assessment.sample { "SAMPLE: " } else { "" };
    page.markup(HEAD).element("title", &format!("{mark}{TITLE}: {}", labels::scope_label(&data.assessment)));
    page.markup("<style>\n").markup(include_str!("report.css")).markup("</style></head><body><main>\n");
    write_summary(&mut page, data, proof);
    if let Some(overview) = &data.overview {
        overview.write(page.element("h2 id=overview", "The data"));
        write_processors(&mut page, data);
    }
    page.element("h2 id=contents", "Contents").markup("<ol>");
    CHAPTERS.iter().for_each(|(link, _, title)| _ = page.markup("<li>").element(link, title));
    page.markup("</ol>");
    LEGEND.iter().for_each(|(term, meaning)| _ = page.paragraph(term, meaning));
    write_history(&mut page, data, &gaps);
    write_deviations(&mut page, measures);
    write_third_parties(&mut page, data);
    write_heading(&mut page, "measures");
    for section in measures.chunk_by(|item, next| item.section == next.section) {
        let rows = section.iter().map(|item| {
            [&item.id, &item.text, labels::class_label(item), labels::verdict_label(item)].map(str::to_owned)
        });
        page.element("h3", &section[0].section).table("", ["Measure", "Demand", "Carried", "State"], rows);
    }
    write_heading(&mut page, "appendix");
    measures.iter().for_each(|item| write_measure(&mut page, item));
    if gaps.len() > GAPS_MAX {
        page.element("h3", "Shorter gaps").table("", GAP_COLUMNS, gaps.into_iter().skip(GAPS_MAX));
    }
    page.markup("</main></body></html>\n");
    page.finish()
}

fn write_heading<'a>(page: &'a mut HtmlWriter, id: &str) -> &'a mut HtmlWriter {
    let (number, (_, tag, title)) =
        (1..).zip(CHAPTERS).find(|(_, part)| part.1.ends_with(id)).expect("chapter id is listed");
    page.element(tag, &format!("{number}. {title}"))
}

/// Writes the first page.
fn write_summary(page: &mut HtmlWriter, data: &ReportData, proof: &str) {
    let ReportData { assessment, period_ms, parties, .. } = data;
    if assessment.sample {
        page.element("p class=\"sample bad\"", SAMPLE_MARK)
            .element("p class=watermark aria-hidden=true", "SAMPLE COMPANY");
    }
    page.element("h1", TITLE).element("p class=scope", &format!("Report on {}", labels::scope_label(assessment)));
    let customer = if assessment.tenant.is_some() { &parties.customer } else { "all" };
    for (label, text) in
        [("Provider:", parties.provider.as_str()), ("Customer:", customer), ("Environment:", &parties.environment)]
    {
        page.paragraph(label, if text.is_empty() { "not on record" } else { text });
    }
    let total_ms = period_ms.end.saturating_sub(period_ms.start).max(1);
    let assessed_ms = assessed_duration_ms(data);
    page.paragraph(
        "Period:",
        &format!("{} to {}. All times are UTC.", format_minute(period_ms.start), format_minute(period_ms.end)),
    )
    .paragraph("Proof:", proof);
    let share = format!(
        "Assessed: {} of {}, or {} % of the period.",
        format_duration(assessed_ms),
        format_duration(total_ms),
        100 * assessed_ms / total_ms
    );
    page.element(if assessed_ms < total_ms { "p class=\"share open\"" } else { "p class=\"share neutral\"" }, &share);
    page.element("h3", &format!("The {} measures on {}", assessment.measures.len(), format_minute(assessment.at_ms)))
        .markup("<div class=counts>\n");
    let mut tiles = STATES.map(|state| (labels::state_label(state), state_css_class(state))).to_vec();
    tiles.insert(1, (labels::IN_PART, "open"));
    for (verdict, css_class) in tiles {
        let count = assessment.measures.iter().filter(|measure| labels::verdict_label(measure) == verdict).count();
        page.markup("<div class=").markup(if count == 0 { "neutral" } else { css_class }).markup(">");
        page.element("b", &count.to_string()).text(verdict).markup("</div>\n");
    }
    let time_ms = |measure: &MeasureView, state| -> u64 {
        let measure_gaps =
            data.gaps.iter().filter(|gap| gap.id == measure.id && gap.state == state && gap.detail != NOT_ASSESSED);
        measure_gaps.map(|gap| gap_duration_ms(data, gap)).sum()
    };
    let times = assessment.measures.iter().map(|measure| {
        ([MeasureState::Failed, MeasureState::NoEvidence].map(|state| time_ms(measure, state)), measure)
    });
    let mut failures: Vec<_> = times.filter(|(times, _)| *times != [0, 0]).collect();
    failures.sort_by_key(|(times, _)| Reverse(*times));
    let rows = failures
        .iter()
        .take(FAILURES_MAX)
        .map(|(times, measure)| [id_and_title(measure), format_duration(times[0]), format_duration(times[1])]);
    page.markup("</div>\n")
        .element("h3", &format!("Measures that failed or lacked evidence in the period: {}", failures.len()));
    page.table("None while they were assessed.", ["The longest", "Failed for", "No evidence for"], rows);
    if period_ms.end < assessment.at_ms {
        let lasts_to_end = |gap: &&MeasureGap| gap.until_ms.is_none_or(|until_ms| until_ms >= period_ms.end);
        let open = BTreeSet::from_iter(data.gaps.iter().filter(lasts_to_end).map(|gap| &gap.id));
        page.element("p", &format!("Not satisfied or not assessed at the end of the period: {}.", open.len()));
    }
    let in_part = Vec::from_iter(assessment.measures.iter().filter(|measure| measure.in_part).map(id_and_title));
    page.element("h3", &format!("Measures that hold in part: {}", in_part.len())).element("p", &in_part.join("; "));
    let accepted = assessment.measures.iter().filter(|measure| measure.state == MeasureState::RiskAccepted);
    let accepted = Vec::from_iter(accepted.map(id_and_title));
    page.element("h3", &format!("Measures whose risk is accepted: {}", accepted.len()))
        .element("p", &accepted.join("; "));
    page.element("h3", &format!("Missed reviews: {}", data.missed_reviews.len()));
}

/// Names those who process the data at the time of the export.
fn write_processors(page: &mut HtmlWriter, data: &ReportData) {
    let provider = Some(data.parties.provider.as_str()).filter(|name| !name.is_empty()).unwrap_or("The provider");
    let others = data.sub_processors.iter().filter(|entry| entry.closed_ms.is_none()).map(|entry| {
        let [purpose, country] = ["purpose", "country"].map(|name| entry.fields.get(name).map_or("", String::as_str));
        format!("{} ({country}) for {purpose}", entry.title)
    });
    let names = Vec::from_iter([provider.to_owned()].into_iter().chain(others));
    page.element("h3", "Who processes it").element("p", &format!("{}.", names.join("; ")));
}

fn gap_duration_ms(data: &ReportData, gap: &MeasureGap) -> u64 {
    gap.until_ms.unwrap_or(data.period_ms.end).saturating_sub(gap.from_ms)
}

/// Returns the time of the period in which the measures were assessed.
fn assessed_duration_ms(data: &ReportData) -> u64 {
    let from_ms = data.assessed_from_ms.max(data.period_ms.start);
    let unassessed = data.gaps.iter().filter(|gap| gap.detail == NOT_ASSESSED && gap.from_ms >= from_ms);
    let unassessed: BTreeMap<u64, u64> = unassessed.map(|gap| (gap.from_ms, gap_duration_ms(data, gap))).collect();
    data.period_ms.end.saturating_sub(from_ms).saturating_sub(unassessed.values().sum())
}

/// Returns the rows of the gaps. The longest is first, and measures with the same cause share one.
fn gap_rows(data: &ReportData) -> Vec<[String; 5]> {
    let mut causes = BTreeMap::<_, Vec<&MeasureGap>>::new();
    for gap in &data.gaps {
        causes.entry((Reverse(gap_duration_ms(data, gap)), gap.from_ms, gap.state, &gap.detail)).or_default().push(gap);
    }
    let mut rows = Vec::new();
    for group in causes.into_values() {
        let gap = group[0];
        let measure = data.assessment.measures.iter().find(|measure| measure.id == gap.id);
        // A finding begins with the name of its check, which says nothing to a customer.
        let explained = measure.zip(gap.detail.split_once(": ")).and_then(|(measure, (name, detail))| {
            let check = measure.checks.iter().find(|check| check.name == name)?;
            Some(format!("Checked: {} Found: {detail}.", check.holds))
        });
        let (name, finding) = match gap.detail == NOT_ASSESSED {
            true => ("All measures".to_owned(), UNASSESSED.to_owned()),
            false => (
                Vec::from_iter(group.iter().map(|gap| gap.id.as_str())).join(", "),
                strip_commands(explained.as_deref().unwrap_or(&gap.detail)),
            ),
        };
        let until = gap.until_ms.map_or_else(|| "still open".to_owned(), format_minute);
        rows.push([name, labels::state_label(gap.state).to_owned(), format_minute(gap.from_ms), until, finding]);
    }
    rows
}

fn id_and_title(measure: &MeasureView) -> String {
    format!("{} {}", measure.id, measure.title)
}

/// Writes the gaps and the missed reviews.
fn write_history(page: &mut HtmlWriter, data: &ReportData, gaps: &[[String; 5]]) {
    let empty_text = if data.gaps_are_recorded {
        "No gap is recorded in this period."
    } else {
        "The probes are not set up, so no history is recorded: nothing is known about the period."
    };
    write_heading(page, "gaps");
    page.element("p class=note", "Times of the period in which a measure was not satisfied, or nothing was assessed.");
    page.table(empty_text, GAP_COLUMNS, gaps.iter().take(GAPS_MAX).cloned());
    if gaps.len() > GAPS_MAX {
        page.element("p", &format!("The appendix ends with {} shorter ones.", gaps.len() - GAPS_MAX));
    }
    let reviews = data.missed_reviews.iter().map(|review| {
        let until = if review.is_open { "still overdue".to_owned() } else { format_day(review.until_ms) };
        [
            review.subject.clone(),
            review.tenant.clone(),
            format_day(review.from_ms),
            until,
            strip_commands(&review.detail),
        ]
    });
    write_heading(page, "reviews");
    page.element("p class=note", "Reviews of access, of logs and of the entry to sites that were overdue.");
    page.table("No review was overdue.", ["Review of", "Duty of", "Overdue from", "Until", "Finding"], reviews);
}

/// Writes the measures that are not satisfied, the exceptions, and the parts that are not enforced.
fn write_deviations(page: &mut HtmlWriter, measures: &[MeasureView]) {
    let open = measures.iter().filter(|measure| measure.state != MeasureState::Satisfied).map(|measure| {
        let unpassed = measure.checks.iter().filter(|check| check.state != CheckState::Passed);
        let finding = Vec::from_iter(unpassed.map(|check| strip_commands(&check.detail))).join("; ");
        [measure.id.clone(), measure.title.clone(), labels::state_label(measure.state).to_owned(), finding]
    });
    write_heading(page, "open");
    page.table("All measures are satisfied.", ["Measure", "Title", "State", "Finding"], open);
    let exceptions = measures.iter().filter_map(|measure| {
        let item = measure.exception.as_ref()?;
        let state = labels::state_label(measure.state);
        let people = if item.author == item.approver {
            item.author.clone()
        } else {
            format!("{}, {}", item.author, item.approver)
        };
        Some([id_and_title(measure), state.to_owned(), item.reason.clone(), people, format_day(item.until_ms)])
    });
    write_heading(page, "exceptions");
    page.table("No exception is in force.", ["Measure", "State", "Reason", "Author, approver", "Until"], exceptions);
    let unenforced = measures
        .iter()
        .filter(|item| item.in_part)
        .filter_map(|item| Some([id_and_title(item), strip_commands(item.lowered.as_deref()?)]));
    write_heading(page, "part");
    page.element("p class=note", "Parts of measures that the platform does not enforce.");
    page.table("There are none.", ["Measure", "Part and reason"], unenforced);
}

fn write_third_parties(page: &mut HtmlWriter, data: &ReportData) {
    let now_ms = data.assessment.at_ms;
    let sub_processors = data.sub_processors.iter().map(|entry| {
        let [purpose, categories, country, tool] = ["purpose", "categories", "country", "transfer_tool"]
            .map(|name| entry.fields.get(name).map_or("", String::as_str).replace(',', ", "));
        [entry.title.clone(), purpose, categories, country, tool, validity_text(entry, now_ms)]
    });
    let headings = ["Name", "Purpose", "Categories", "Country", "Safeguard", "Registration"];
    write_heading(page, "processors").element("p class=note", "As attested in the registers.");
    page.table("No sub-processor is registered.", headings, sub_processors);
    let certificates = data.certificates.iter().map(|entry| {
        let [standard, issuer] =
            ["standard", "issuer"].map(|name| entry.fields.get(name).map_or("", String::as_str).to_owned());
        [entry.title.clone(), standard, issuer, validity_text(entry, now_ms)]
    });
    write_heading(page, "certificates").element("p class=note", "As attested in the registers.");
    page.table("No certificate is registered.", ["Title", "Standard", "Issuer", "Validity"], certificates);
}

fn validity_text(entry: &ThirdParty, now_ms: u64) -> String {
    match (entry.closed_ms, entry.expires_ms) {
        (Some(closed_ms), _) => format!("ended {}", format_day(closed_ms)),
        (None, Some(expires_ms)) if expires_ms <= now_ms => format!("expired {}", format_day(expires_ms)),
        (None, Some(expires_ms)) => format!("until {}", format_day(expires_ms)),
        (None, None) => "no end".to_owned(),
    }
}

fn write_measure(page: &mut HtmlWriter, measure: &MeasureView) {
    page.markup("<article><header>").element("h4", &id_and_title(measure));
    let css_class = if measure.in_part { "open" } else { state_css_class(measure.state) };
    page.markup("<span class=").markup(css_class).markup(">").text(labels::verdict_label(measure));
    let mut facts = vec![labels::class_label(measure).to_owned(), format!("owner: {}", measure.owner)];
    for (standard, ids) in [("ISO 27001", &measure.iso), ("GDPR", &measure.gdpr)] {
        facts.extend((!ids.is_empty()).then(|| format!("{standard}: {}", ids.join(", "))));
    }
    page.markup("</span></header>\n").element("p class=note", &facts.join(" · "));
    page.paragraph("", &measure.text).paragraph("Carried by:", &strip_commands(&measure.carried_by));
    for (label, text) in [("Not enforced:", &measure.lowered), ("Waits for:", &measure.waits_for)] {
        if let Some(text) = text {
            page.paragraph(label, &strip_commands(text));
        }
    }
    let checks = measure.checks.iter().map(|check| {
        let finding = format!("{}{}", if check.sample { "SAMPLE: " } else { "" }, check.detail);
        let method = labels::method_label(check.kind).to_owned();
        let result = labels::result_label(check.state).to_owned();
        [
            strip_commands(&check.holds),
            method,
            result,
            strip_commands(&finding),
            check.at_ms.map(format_day).unwrap_or_default(),
        ]
    });
    page.table("It has no check.", ["Check", "Method", "Result", "Finding", "As of"], checks).markup("</article>\n");
}

/// Returns the CSS class of a state. Only a satisfied measure is green.
const fn state_css_class(state: MeasureState) -> &'static str {
    match state {
        MeasureState::Satisfied => "good",
        MeasureState::Failed => "bad",
        MeasureState::NoEvidence | MeasureState::RiskAccepted => "open",
        MeasureState::Waiting | MeasureState::NotApplicable => "neutral",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reports::report_data::sample_data;

    #[test]
    fn html_report_escapes_user_text() {
        let page = render_report(&sample_data("<script>\"&\u{1b}`<i>`"), PREVIEW_PROOF);
        assert!(page.contains("&lt;script&gt;&quot;&amp; <code>&lt;i&gt;</code>"));
        assert!(!page.contains("<script") && !page.contains("<i>") && !page.contains('\u{1b}'));
    }

    #[test]
    fn compliance_report_shows_shared_assessment_gap_as_one_row() {
        let mut data = sample_data("Doors lock.");
        let gap = MeasureGap { detail: "site: no evidence of `fire`".into(), ..data.gaps[0].clone() };
        let unassessed_gap = |id: &str| MeasureGap { id: id.into(), detail: NOT_ASSESSED.into(), ..gap.clone() };
        data.gaps = vec![unassessed_gap("tom-1.4"), unassessed_gap("tom-1.5"), gap.clone()];
        let rows: Vec<_> = gap_rows(&data).into_iter().map(|[name, .., finding]| [name, finding]).collect();
        let explained = ["tom-1.5", "Checked: Doors lock. Found: no evidence of fire."];
        assert_eq!(rows, [["All measures", UNASSESSED], explained]);
        assert!(render_report(&data, PREVIEW_PROOF).contains("Assessed: 1 min of 3 min, or 33 %"));
    }

    #[test]
    fn html_report_labels_gaps_attestations_and_sample_data() {
        let mut data = sample_data("Doors");
        let page = render_report(&data, PREVIEW_PROOF);
        for part in ["1970-01-01 00:01", "still open", "still overdue", "attested · owner", "attested, not enforced"] {
            assert!(page.contains(part), "{part}");
        }
        assert!(page.contains("class=watermark") && !page.contains("class=good"));
        data.assessment.sample = false;
        data.gaps_are_recorded = false;
        data.gaps = Vec::new();
        let page = render_report(&data, PREVIEW_PROOF);
        assert!(!page.contains("class=watermark") && page.contains("nothing is known about the period"));
    }
}
