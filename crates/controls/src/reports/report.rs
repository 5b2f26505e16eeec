//! The printable report for a period: one HTML page without scripts, which loads nothing.

use super::dossier::{Dossier, ThirdParty};
use super::html::Html;
use super::words::{self, SAMPLE, day, minute, plain, span};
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
const PARTS: [(&str, &str, &str); 9] = parts![
    "gaps": "Gaps", "reviews": "Missed reviews", "open": "Measures that are not satisfied", "exceptions": "Exceptions",
    "part": "Measures that hold in part", "processors": "Sub-processors", "certificates": "Certificates",
    "measures": "The measures", "appendix": "Appendix: each measure with its checks"
];
/// The number of failed measures on the first page, and of gaps before the appendix.
const FAILURES_MAX: usize = 5;
const GAPS_MAX: usize = 25;
pub(super) const PREVIEW: &str = "None: this is a preview. Ask for the report that is made from the signed bundle.";

/// Renders a bundle that has passed its verification. Also returns the states in it.
pub fn of_bundle(file: &[u8], verdict: &BundleVerdict) -> serde_json::Result<(String, Assessment)> {
    let mut dossier: Dossier = serde_json::from_str(serde_json::from_slice::<EvidenceBundle>(file)?.content.get())?;
    if let Some(subject) = &verdict.subject {
        dossier.period_ms = subject.from_ms..subject.until_ms;
        dossier.assessment.sample = subject.sample;
    }
    // Earlier releases wrote no `in_part`.
    dossier
        .assessment
        .measures
        .iter_mut()
        .for_each(|one| one.in_part = one.state == MeasureState::Satisfied && one.lowered.is_some());
    let signers =
        Vec::from_iter([&verdict.origin].into_iter().chain(verdict.countersignatures.keys()).map(String::as_str))
            .join(", ");
    let proof = format!(
        "Made from the verified bundle with the SHA-256 {}, signed by {signers}.",
        hex::encode(keyring::mac::sha256(file))
    );
    Ok((write(&dossier, &proof), dossier.assessment))
}

pub(super) fn write(dossier: &Dossier, proof: &str) -> String {
    let mut page = Html::default();
    let measures = &dossier.assessment.measures;
    let gaps = gap_rows(dossier);
    let mark = if dossier.assessment.sample { "SAMPLE: " } else { "" };
    page.markup(HEAD).element("title", &format!("{mark}{TITLE}: {}", words::scope(&dossier.assessment)));
    page.markup("<style>\n").markup(include_str!("report.css")).markup("</style></head><body><main>\n");
    summary(&mut page, dossier, proof);
    if let Some(overview) = &dossier.overview {
        overview.write(page.element("h2 id=overview", "The data"));
        processors(&mut page, dossier);
    }
    page.element("h2 id=contents", "Contents").markup("<ol>");
    PARTS.iter().for_each(|(link, _, title)| _ = page.markup("<li>").element(link, title));
    page.markup("</ol>");
    LEGEND.iter().for_each(|(term, meaning)| _ = page.prose(term, meaning));
    history(&mut page, dossier, &gaps);
    deviations(&mut page, measures);
    third_parties(&mut page, dossier);
    heading(&mut page, "measures");
    for section in measures.chunk_by(|one, next| one.section == next.section) {
        let rows =
            section.iter().map(|one| [&one.id, &one.text, words::class(one), words::verdict(one)].map(str::to_owned));
        page.element("h3", &section[0].section).table("", ["Measure", "Demand", "Carried", "State"], rows);
    }
    heading(&mut page, "appendix");
    measures.iter().for_each(|one| measure(&mut page, one));
    if gaps.len() > GAPS_MAX {
        page.element("h3", "Shorter gaps").table("", GAP_COLUMNS, gaps.into_iter().skip(GAPS_MAX));
    }
    page.markup("</main></body></html>\n");
    page.finish()
}

fn heading<'a>(page: &'a mut Html, id: &str) -> &'a mut Html {
    let (number, (_, tag, title)) =
        (1..).zip(PARTS).find(|(_, part)| part.1.ends_with(id)).expect("chapter id is listed");
    page.element(tag, &format!("{number}. {title}"))
}

/// Writes the first page.
fn summary(page: &mut Html, dossier: &Dossier, proof: &str) {
    let Dossier { assessment, period_ms, parties, .. } = dossier;
    if assessment.sample {
        page.element("p class=\"sample bad\"", SAMPLE).element("p class=watermark aria-hidden=true", "SAMPLE COMPANY");
    }
    page.element("h1", TITLE).element("p class=scope", &format!("Report on {}", words::scope(assessment)));
    let customer = if assessment.tenant.is_some() { &parties.customer } else { "all" };
    for (label, text) in
        [("Provider:", parties.provider.as_str()), ("Customer:", customer), ("Environment:", &parties.environment)]
    {
        page.prose(label, if text.is_empty() { "not on record" } else { text });
    }
    let whole_ms = period_ms.end.saturating_sub(period_ms.start).max(1);
    let assessed_ms = assessed_ms(dossier);
    page.prose("Period:", &format!("{} to {}. All times are UTC.", minute(period_ms.start), minute(period_ms.end)))
        .prose("Proof:", proof);
    let share = format!(
        "Assessed: {} of {}, or {} % of the period.",
        span(assessed_ms),
        span(whole_ms),
        100 * assessed_ms / whole_ms
    );
    page.element(if assessed_ms < whole_ms { "p class=\"share open\"" } else { "p class=\"share neutral\"" }, &share);
    page.element("h3", &format!("The {} measures on {}", assessment.measures.len(), minute(assessment.at_ms)))
        .markup("<div class=counts>\n");
    let mut tiles = STATES.map(|state| (words::state(state), tone(state))).to_vec();
    tiles.insert(1, (words::IN_PART, "open"));
    for (verdict, tone) in tiles {
        let count = assessment.measures.iter().filter(|measure| words::verdict(measure) == verdict).count();
        page.markup("<div class=").markup(if count == 0 { "neutral" } else { tone }).markup(">");
        page.element("b", &count.to_string()).text(verdict).markup("</div>\n");
    }
    let time_ms = |one: &MeasureView, state| -> u64 {
        let own =
            dossier.gaps.iter().filter(|gap| gap.id == one.id && gap.state == state && gap.detail != NOT_ASSESSED);
        own.map(|gap| length_ms(dossier, gap)).sum()
    };
    let times = assessment
        .measures
        .iter()
        .map(|one| ([MeasureState::Failed, MeasureState::NoEvidence].map(|state| time_ms(one, state)), one));
    let mut failures: Vec<_> = times.filter(|(times, _)| *times != [0, 0]).collect();
    failures.sort_by_key(|(times, _)| Reverse(*times));
    let rows = failures.iter().take(FAILURES_MAX).map(|(times, one)| [titled(one), span(times[0]), span(times[1])]);
    page.markup("</div>\n")
        .element("h3", &format!("Measures that failed or lacked evidence in the period: {}", failures.len()));
    page.table("None while they were assessed.", ["The longest", "Failed for", "No evidence for"], rows);
    if period_ms.end < assessment.at_ms {
        let lasts = |gap: &&MeasureGap| gap.until_ms.is_none_or(|until_ms| until_ms >= period_ms.end);
        let open = BTreeSet::from_iter(dossier.gaps.iter().filter(lasts).map(|gap| &gap.id));
        page.element("p", &format!("Not satisfied or not assessed at the end of the period: {}.", open.len()));
    }
    let in_part = Vec::from_iter(assessment.measures.iter().filter(|one| one.in_part).map(titled));
    page.element("h3", &format!("Measures that hold in part: {}", in_part.len())).element("p", &in_part.join("; "));
    let accepted = assessment.measures.iter().filter(|one| one.state == MeasureState::RiskAccepted);
    let accepted = Vec::from_iter(accepted.map(titled));
    page.element("h3", &format!("Measures whose risk is accepted: {}", accepted.len()))
        .element("p", &accepted.join("; "));
    page.element("h3", &format!("Missed reviews: {}", dossier.missed_reviews.len()));
}

/// Names those who process the data at the time of the export.
fn processors(page: &mut Html, dossier: &Dossier) {
    let provider = Some(dossier.parties.provider.as_str()).filter(|name| !name.is_empty()).unwrap_or("The provider");
    let others = dossier.sub_processors.iter().filter(|entry| entry.closed_ms.is_none()).map(|entry| {
        let [purpose, country] = ["purpose", "country"].map(|name| entry.fields.get(name).map_or("", String::as_str));
        format!("{} ({country}) for {purpose}", entry.title)
    });
    let all = Vec::from_iter([provider.to_owned()].into_iter().chain(others));
    page.element("h3", "Who processes it").element("p", &format!("{}.", all.join("; ")));
}

fn length_ms(dossier: &Dossier, gap: &MeasureGap) -> u64 {
    gap.until_ms.unwrap_or(dossier.period_ms.end).saturating_sub(gap.from_ms)
}

/// Returns the time of the period in which the measures were assessed.
fn assessed_ms(dossier: &Dossier) -> u64 {
    let from_ms = dossier.assessed_from_ms.max(dossier.period_ms.start);
    let silent = dossier.gaps.iter().filter(|gap| gap.detail == NOT_ASSESSED && gap.from_ms >= from_ms);
    let silent: BTreeMap<u64, u64> = silent.map(|gap| (gap.from_ms, length_ms(dossier, gap))).collect();
    dossier.period_ms.end.saturating_sub(from_ms).saturating_sub(silent.values().sum())
}

/// Returns the rows of the gaps. The longest is first, and measures with the same cause share one.
fn gap_rows(dossier: &Dossier) -> Vec<[String; 5]> {
    let mut causes = BTreeMap::<_, Vec<&MeasureGap>>::new();
    for gap in &dossier.gaps {
        causes.entry((Reverse(length_ms(dossier, gap)), gap.from_ms, gap.state, &gap.detail)).or_default().push(gap);
    }
    let mut rows = Vec::new();
    for same in causes.into_values() {
        let gap = same[0];
        let measure = dossier.assessment.measures.iter().find(|measure| measure.id == gap.id);
        // A finding begins with the name of its check, which says nothing to a customer.
        let explained = measure.zip(gap.detail.split_once(": ")).and_then(|(measure, (name, found))| {
            let check = measure.checks.iter().find(|check| check.name == name)?;
            Some(format!("Checked: {} Found: {found}.", check.holds))
        });
        let (name, finding) = match gap.detail == NOT_ASSESSED {
            true => ("All measures".to_owned(), UNASSESSED.to_owned()),
            false => (
                Vec::from_iter(same.iter().map(|gap| gap.id.as_str())).join(", "),
                plain(explained.as_deref().unwrap_or(&gap.detail)),
            ),
        };
        let until = gap.until_ms.map_or_else(|| "still open".to_owned(), minute);
        rows.push([name, words::state(gap.state).to_owned(), minute(gap.from_ms), until, finding]);
    }
    rows
}

fn titled(measure: &MeasureView) -> String {
    format!("{} {}", measure.id, measure.title)
}

/// Writes the gaps and the missed reviews.
fn history(page: &mut Html, dossier: &Dossier, gaps: &[[String; 5]]) {
    let none = if dossier.is_recorded {
        "No gap is recorded in this period."
    } else {
        "The probes are not set up, so no history is recorded: nothing is known about the period."
    };
    heading(page, "gaps");
    page.element("p class=note", "Times of the period in which a measure was not satisfied, or nothing was assessed.");
    page.table(none, GAP_COLUMNS, gaps.iter().take(GAPS_MAX).cloned());
    if gaps.len() > GAPS_MAX {
        page.element("p", &format!("The appendix ends with {} shorter ones.", gaps.len() - GAPS_MAX));
    }
    let reviews = dossier.missed_reviews.iter().map(|review| {
        let until = if review.is_open { "still overdue".to_owned() } else { day(review.until_ms) };
        [review.subject.clone(), review.tenant.clone(), day(review.from_ms), until, plain(&review.detail)]
    });
    heading(page, "reviews");
    page.element("p class=note", "Reviews of access, of logs and of the entry to sites that were overdue.");
    page.table("No review was overdue.", ["Review of", "Duty of", "Overdue from", "Until", "Finding"], reviews);
}

/// Writes the measures that are not satisfied, the exceptions, and the parts that are not enforced.
fn deviations(page: &mut Html, measures: &[MeasureView]) {
    let open = measures.iter().filter(|measure| measure.state != MeasureState::Satisfied).map(|measure| {
        let unpassed = measure.checks.iter().filter(|check| check.state != CheckState::Passed);
        let finding = Vec::from_iter(unpassed.map(|check| plain(&check.detail))).join("; ");
        [measure.id.clone(), measure.title.clone(), words::state(measure.state).to_owned(), finding]
    });
    heading(page, "open");
    page.table("All measures are satisfied.", ["Measure", "Title", "State", "Finding"], open);
    let exceptions = measures.iter().filter_map(|measure| {
        let one = measure.exception.as_ref()?;
        let state = words::state(measure.state);
        let people =
            if one.author == one.approver { one.author.clone() } else { format!("{}, {}", one.author, one.approver) };
        Some([titled(measure), state.to_owned(), one.reason.clone(), people, day(one.until_ms)])
    });
    heading(page, "exceptions");
    page.table("No exception is in force.", ["Measure", "State", "Reason", "Author, approver", "Until"], exceptions);
    let lowerings =
        measures.iter().filter(|one| one.in_part).filter_map(|one| Some([titled(one), plain(one.lowered.as_deref()?)]));
    heading(page, "part");
    page.element("p class=note", "Parts of measures that the platform does not enforce.");
    page.table("There are none.", ["Measure", "Part and reason"], lowerings);
}

fn third_parties(page: &mut Html, dossier: &Dossier) {
    let now_ms = dossier.assessment.at_ms;
    let sub_processors = dossier.sub_processors.iter().map(|entry| {
        let [purpose, categories, country, tool] = ["purpose", "categories", "country", "transfer_tool"]
            .map(|name| entry.fields.get(name).map_or("", String::as_str).replace(',', ", "));
        [entry.title.clone(), purpose, categories, country, tool, validity(entry, now_ms)]
    });
    let headings = ["Name", "Purpose", "Categories", "Country", "Safeguard", "Registration"];
    heading(page, "processors").element("p class=note", "As attested in the registers.");
    page.table("No sub-processor is registered.", headings, sub_processors);
    let certificates = dossier.certificates.iter().map(|entry| {
        let [standard, issuer] =
            ["standard", "issuer"].map(|name| entry.fields.get(name).map_or("", String::as_str).to_owned());
        [entry.title.clone(), standard, issuer, validity(entry, now_ms)]
    });
    heading(page, "certificates").element("p class=note", "As attested in the registers.");
    page.table("No certificate is registered.", ["Title", "Standard", "Issuer", "Validity"], certificates);
}

fn validity(entry: &ThirdParty, now_ms: u64) -> String {
    match (entry.closed_ms, entry.expires_ms) {
        (Some(closed_ms), _) => format!("ended {}", day(closed_ms)),
        (None, Some(expires_ms)) if expires_ms <= now_ms => format!("expired {}", day(expires_ms)),
        (None, Some(expires_ms)) => format!("until {}", day(expires_ms)),
        (None, None) => "no end".to_owned(),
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
    page.prose("", &measure.text).prose("Carried by:", &plain(&measure.carried_by));
    for (label, text) in [("Not enforced:", &measure.lowered), ("Waits for:", &measure.waits_for)] {
        if let Some(text) = text {
            page.prose(label, &plain(text));
        }
    }
    let checks = measure.checks.iter().map(|check| {
        let finding = format!("{}{}", if check.sample { "SAMPLE: " } else { "" }, check.detail);
        let method = words::method(check.kind).to_owned();
        let result = words::result(check.state).to_owned();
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
        let page = write(&sample("<script>\"&\u{1b}`<i>`"), PREVIEW);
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
        let explained = ["tom-1.5", "Checked: Doors lock. Found: no evidence of fire."];
        assert_eq!(rows, [["All measures", UNASSESSED], explained]);
        assert!(write(&dossier, PREVIEW).contains("Assessed: 1 min of 3 min, or 33 %"));
    }

    #[test]
    fn gaps_attestations_and_samples_are_shown_as_such() {
        let mut dossier = sample("Doors");
        let page = write(&dossier, PREVIEW);
        for part in ["1970-01-01 00:01", "still open", "still overdue", "attested · owner", "attested, not enforced"] {
            assert!(page.contains(part), "{part}");
        }
        assert!(page.contains("class=watermark") && !page.contains("class=good"));
        dossier.assessment.sample = false;
        dossier.is_recorded = false;
        dossier.gaps = Vec::new();
        let page = write(&dossier, PREVIEW);
        assert!(!page.contains("class=watermark") && page.contains("nothing is known about the period"));
    }
}
