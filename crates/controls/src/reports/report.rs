//! The printable report for a period: one HTML page without scripts, which loads nothing.

use super::dossier::Dossier;
use super::html::Html;
use super::words::{self, SAMPLE, day, minute};
use crate::status::NOT_ASSESSED;
use crate::types::{MeasureGap, MeasureState, MeasureView};
use model::register::Entry;
use std::collections::BTreeSet;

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
const UNASSESSED: &str = "Nothing was assessed: the assessments had not begun, or were interrupted.";
/// The terms of the report.
const LEGEND: [(&str, &str); 6] = [
    ("Satisfied:", "all checks of the measure have passed, recently enough. Silence never counts as a pass."),
    ("In part:", "the checks have passed, but cover only a part of the measure. The lowerings name the rest."),
    ("Enforced:", "the platform refuses violations, or does the thing itself. It tries or observes that regularly."),
    ("Evidenced:", "the platform records and compares the reports of others. It does not enforce the measure."),
    ("Organisational:", "people carry the measure out, and attest it. The platform keeps owner, date and deadline."),
    ("Proof:", "this page is not signed. `holdfast controls export evidence` has the same facts with signatures."),
];

pub(super) fn write(dossier: &Dossier) -> String {
    let mut page = Html::default();
    let mark = if dossier.assessment.sample { "SAMPLE: " } else { "" };
    page.markup(HEAD).element("title", &format!("{mark}{TITLE}: {}", words::scope(&dossier.assessment)));
    page.markup("<style>\n").markup(include_str!("report.css")).markup("</style></head><body><main>\n");
    summary(&mut page, dossier);
    history(&mut page, dossier);
    deviations(&mut page, &dossier.assessment.measures);
    third_parties(&mut page, dossier);
    page.element("h2", "The measures");
    for section in dossier.assessment.measures.chunk_by(|one, next| one.section == next.section) {
        page.element("h3", &section[0].section);
        section.iter().for_each(|one| measure(&mut page, one));
    }
    page.markup("</main></body></html>\n");
    page.finish()
}

fn summary(page: &mut Html, dossier: &Dossier) {
    let Dossier { assessment, period_ms, .. } = dossier;
    if assessment.sample {
        page.element("p class=\"sample bad\"", SAMPLE).element("p class=watermark aria-hidden=true", "SAMPLE COMPANY");
    }
    page.element("h1", TITLE).element("p class=scope", &format!("Report on {}", words::scope(assessment)));
    let (from, until, at) = (minute(period_ms.start), minute(period_ms.end), minute(assessment.at_ms));
    page.element("p class=note", &format!("Period: {from} to {until}. States are those of {at}. All times are UTC."));
    page.markup("<div class=counts>\n");
    let mut tiles = STATES.map(|state| (words::state(state), tone(state))).to_vec();
    tiles.insert(1, (words::IN_PART, "open"));
    for (verdict, tone) in tiles {
        let count = assessment.measures.iter().filter(|measure| words::verdict(measure) == verdict).count();
        page.markup("<div class=").markup(if count == 0 { "neutral" } else { tone }).markup(">");
        page.element("b", &count.to_string()).text(verdict).markup("</div>\n");
    }
    let (all, gaps, missed) = (assessment.measures.len(), gap_rows(dossier).len(), dossier.missed_reviews.len());
    let gaps = if dossier.is_recorded { gaps.to_string() } else { "not recorded".to_owned() };
    let counts = format!("Measures: {all}. Gaps in the period: {gaps}. Missed reviews: {missed}.");
    page.markup("</div>\n").element("p class=scope", &counts);
    for (term, meaning) in LEGEND {
        page.prose(term, meaning);
    }
}

/// Returns the rows of the gaps. A time without assessments is one row for all measures.
fn gap_rows(dossier: &Dossier) -> Vec<[String; 5]> {
    let row = |name: String, gap: &MeasureGap, finding: String| {
        let until = gap.until_ms.map_or_else(|| "still open".to_owned(), minute);
        [name, words::state(gap.state).to_owned(), minute(gap.from_ms), until, finding]
    };
    let (mut rows, mut unassessed) = (Vec::new(), BTreeSet::new());
    for gap in dossier.gaps.iter().filter(|gap| gap.detail == NOT_ASSESSED) {
        if unassessed.insert(gap.from_ms) {
            rows.push(row("All measures".to_owned(), gap, UNASSESSED.to_owned()));
        }
    }
    for gap in dossier.gaps.iter().filter(|gap| gap.detail != NOT_ASSESSED) {
        let measure = dossier.assessment.measures.iter().find(|measure| measure.id == gap.id);
        // A finding begins with the name of its check, which says nothing to a customer.
        let explained = measure.zip(gap.detail.split_once(": ")).and_then(|(measure, (name, found))| {
            let check = measure.checks.iter().find(|check| check.name == name)?;
            Some(format!("Checked: {} Found: {found}.", check.holds))
        });
        let name = measure.map_or_else(|| gap.id.clone(), titled);
        rows.push(row(name, gap, plain(explained.as_deref().unwrap_or(&gap.detail))));
    }
    rows
}

fn titled(measure: &MeasureView) -> String {
    format!("{} {}", measure.id, measure.title)
}

/// Removes the backticks around names and commands, for a cell of a table.
fn plain(text: &str) -> String {
    text.replace('`', "")
}

/// Writes the gaps and the missed reviews.
fn history(page: &mut Html, dossier: &Dossier) {
    let none = if dossier.is_recorded {
        "No gap is recorded in this period."
    } else {
        "The probes are not set up, so no history is recorded: nothing is known about the period."
    };
    page.element("h2", "Gaps");
    page.element("p class=note", "Times of the period in which a measure was not satisfied, or nothing was assessed.");
    page.table(none, ["Measure", "State", "From", "Until", "Finding"], gap_rows(dossier).into_iter());
    let reviews = dossier.missed_reviews.iter().map(|review| {
        let until = if review.is_open { "still overdue".to_owned() } else { day(review.until_ms) };
        [review.subject.clone(), review.tenant.clone(), day(review.from_ms), until, plain(&review.detail)]
    });
    page.element("h2", "Missed reviews");
    page.element("p class=note", "Reviews of access, of logs and of the entry to sites that were overdue.");
    page.table("No review was overdue.", ["Review of", "Duty of", "Overdue from", "Until", "Finding"], reviews);
}

/// Writes the measures that are not satisfied, the exceptions and the lowerings.
fn deviations(page: &mut Html, measures: &[MeasureView]) {
    let open = measures.iter().filter(|measure| measure.state != MeasureState::Satisfied).map(|measure| {
        let next = plain(measure.next.as_deref().unwrap_or_default());
        [measure.id.clone(), measure.title.clone(), words::state(measure.state).to_owned(), next]
    });
    page.element("h2", "Measures that are not satisfied");
    page.table("All measures are satisfied.", ["Measure", "Title", "State", "Next step"], open);
    let exceptions = measures.iter().filter_map(|measure| {
        let one = measure.exception.as_ref()?;
        let (state, people) = (words::state(measure.state), format!("{}, {}", one.author, one.approver));
        Some([titled(measure), state.to_owned(), one.reason.clone(), people, day(one.until_ms)])
    });
    page.element("h2", "Exceptions");
    page.table("No exception is in force.", ["Measure", "State", "Reason", "Author, approver", "Until"], exceptions);
    let lowerings = measures.iter().filter_map(|one| Some([titled(one), plain(one.lowered.as_deref()?)]));
    page.element("h2", "Lowerings");
    page.element("p class=note", "Parts of measures that the platform does not enforce, even if they are satisfied.");
    page.table("No measure is lowered.", ["Measure", "Part and reason"], lowerings);
}

fn third_parties(page: &mut Html, dossier: &Dossier) {
    let now_ms = dossier.assessment.at_ms;
    let sub_processors = dossier.sub_processors.iter().map(|entry| {
        let [purpose, categories, country, tool] =
            ["purpose", "categories", "country", "transfer_tool"].map(|name| entry.field(name).replace(',', ", "));
        [entry.content.title.clone(), purpose, categories, country, tool, validity(entry, now_ms)]
    });
    let headings = ["Name", "Purpose", "Categories", "Country", "Safeguard", "Registration"];
    page.element("h2", "Sub-processors").element("p class=note", "As attested in the registers.");
    page.table("No sub-processor is registered.", headings, sub_processors);
    let certificates = dossier.certificates.iter().map(|entry| {
        let [standard, issuer] = ["standard", "issuer"].map(|name| entry.field(name).to_owned());
        [entry.content.title.clone(), standard, issuer, validity(entry, now_ms)]
    });
    page.element("h2", "Certificates").element("p class=note", "As attested in the registers.");
    page.table("No certificate is registered.", ["Title", "Standard", "Issuer", "Validity"], certificates);
}

fn validity(entry: &Entry, now_ms: u64) -> String {
    match (entry.closed_ms, entry.content.expires_ms) {
        (Some(closed_ms), _) => format!("ended {}", day(closed_ms)),
        (None, Some(expires_ms)) if expires_ms <= now_ms => format!("expired {}", day(expires_ms)),
        (None, Some(expires_ms)) => format!("until {}", day(expires_ms)),
        (None, None) => format!("since {}", day(entry.created_ms)),
    }
}

fn measure(page: &mut Html, measure: &MeasureView) {
    page.markup("<article><header>").element("h4", &titled(measure));
    let tone = if measure.in_part { "open" } else { tone(measure.state) };
    page.markup("<span class=").markup(tone).markup(">").text(words::verdict(measure));
    let mut facts = vec![words::class(measure).to_owned(), format!("owner: {}", measure.owner)];
    for (standard, ids) in [("ISO 27001", &measure.iso), ("GDPR", &measure.gdpr)] {
        facts.extend((!ids.is_empty()).then(|| format!("{standard}: {}", ids.join(", "))));
    }
    page.markup("</span></header>\n").element("p class=note", &facts.join(" · "));
    page.prose("", &measure.text).prose("Carried by:", &measure.carried_by);
    for (label, text) in [("Not enforced:", &measure.lowered), ("Waits for:", &measure.waits_for)] {
        if let Some(text) = text {
            page.prose(label, text);
        }
    }
    let checks = measure.checks.iter().map(|check| {
        let finding = format!("{}{}", if check.sample { "SAMPLE: " } else { "" }, check.detail);
        let (method, result) = (words::method(check.kind).to_owned(), words::result(check.state).to_owned());
        [plain(&check.holds), method, result, plain(&finding), check.at_ms.map(day).unwrap_or_default()]
    });
    page.table("It has no check.", ["Check", "Method", "Result", "Finding", "As of"], checks).markup("</article>\n");
}

/// Returns the CSS class of a state. Only a satisfied measure is green.
const fn tone(state: MeasureState) -> &'static str {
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
    use crate::reports::dossier::sample;

    #[test]
    fn text_of_people_stays_text() {
        let page = write(&sample("<script>\"&\u{1b}`<i>`"));
        assert!(page.contains("&lt;script&gt;&quot;&amp; <code>&lt;i&gt;</code>"));
        assert!(!page.contains("<script") && !page.contains("<i>") && !page.contains('\u{1b}'));
    }

    #[test]
    fn a_time_without_assessments_is_one_row_and_other_gaps_are_in_words() {
        let mut dossier = sample("Doors lock.");
        let gap = MeasureGap { detail: "site: no evidence of `fire`".into(), ..dossier.gaps[0].clone() };
        let silence = |id: &str| MeasureGap { id: id.into(), detail: NOT_ASSESSED.into(), ..gap.clone() };
        dossier.gaps = vec![silence("tom-1.4"), silence("tom-1.5"), gap.clone()];
        let rows: Vec<_> = gap_rows(&dossier).into_iter().map(|[name, .., finding]| [name, finding]).collect();
        let explained = ["tom-1.5 Doors lock.", "Checked: Doors lock. Found: no evidence of fire."];
        assert_eq!(rows, [["All measures", UNASSESSED], explained]);
        assert!(write(&dossier).contains("Gaps in the period: 2."));
    }

    #[test]
    fn gaps_attestations_and_samples_are_shown_as_such() {
        let mut dossier = sample("Doors");
        let page = write(&dossier);
        for part in ["1970-01-01 00:01", "still open", "still overdue", "attested · owner", "attested, not enforced"] {
            assert!(page.contains(part), "{part}");
        }
        assert!(page.contains("class=watermark") && !page.contains("class=good"));
        (dossier.assessment.sample, dossier.is_recorded, dossier.gaps) = (false, false, Vec::new());
        let page = write(&dossier);
        assert!(!page.contains("class=watermark") && page.contains("nothing is known about the period"));
    }
}
