//! `holdfast rules explain`: explains why rules match events, and the results of correlations.

use super::input::{EventsArgs, RulesArgs};
use anyhow::{Result, bail};
use detection::normalise::normalise;
use detection::report::{
    self, CorrelationExplanation, FieldExplanation, GroupExplanation, NodeExplanation, RuleExplanation,
    SelectionExplanation,
};
use serde::Serialize;
use std::io::Write;

#[derive(Serialize)]
struct ExplainOutput {
    /// For each event, the rules that match, or the one that `--rule` names.
    events: Vec<EventExplanation>,
    /// The correlations over all events.
    correlations: Vec<CorrelationExplanation>,
}

/// The explanation of one event.
#[derive(Serialize)]
struct EventExplanation {
    /// The number of the event among the lines that are not empty, from 1.
    event: usize,
    /// The reason why the event cannot be read.
    rejected: Option<String>,
    rules: Vec<RuleExplanation>,
}

pub(super) fn explain(rules: &RulesArgs, rule: Option<&str>, events: &EventsArgs) -> Result<()> {
    let set = rules.load_all()?;
    if let Some(rule) = rule {
        let headers =
            set.rules().iter().map(|item| &item.header).chain(set.correlations().iter().map(|item| &item.header));
        let mut matching = headers.filter(|item| &*item.reference.id == rule || item.name.as_deref() == Some(rule));
        if matching.next().is_none() {
            bail!("no rule has the id or name '{rule}'");
        }
    }
    let mut output = ExplainOutput { events: Vec::new(), correlations: Vec::new() };
    let mut accepted = Vec::new();
    for (index, raw) in events.read()?.iter().enumerate() {
        let event = index + 1;
        match normalise(raw) {
            Ok(normalised) => {
                let rules = report::explain_all(&set, rule, &normalised);
                output.events.push(EventExplanation { event, rejected: None, rules });
                accepted.push(normalised);
            }
            Err(reject) => {
                output.events.push(EventExplanation {
                    event,
                    rejected: Some(reject.reason.to_string()),
                    rules: Vec::new(),
                });
            }
        }
    }
    output.correlations = report::explain_correlations(&set, rule, &accepted);
    if !rules.print_json(&output)? {
        let mut out = std::io::stdout().lock();
        for line in &output.events {
            match &line.rejected {
                Some(reason) => writeln!(out, "event {}: rejected: {reason}", line.event)?,
                // A correlation has no explanation for single events, only for all of them.
                None if rule.is_some() && line.rules.is_empty() => {}
                None => writeln!(out, "event {}: {} rules explained", line.event, line.rules.len())?,
            }
            line.rules.iter().try_for_each(|explanation| print_explanation(&mut out, explanation))?;
        }
        output.correlations.iter().try_for_each(|explained| print_correlation(&mut out, explained))?;
    }
    Ok(())
}

fn yes_no(holds: bool) -> &'static str {
    if holds { "yes" } else { "no " }
}

fn print_explanation(out: &mut impl Write, explanation: &RuleExplanation) -> Result<()> {
    let verdict = if explanation.matches { "matches" } else { "does not match" };
    writeln!(out, "\n{} ({}) {verdict}", explanation.title, explanation.rule)?;
    let required_source = serde_json::to_string(&explanation.wanted_source)?;
    let source = serde_json::to_string(&explanation.source)?;
    writeln!(out, "  {} log source: wants {required_source}, the event is {source}", yes_no(explanation.source_fits))?;
    for condition in &explanation.conditions {
        let alone = if condition.holds == condition.holds_alone { "" } else { " (but for what was added to it)" };
        writeln!(out, "  {} condition: {}{alone}", yes_no(condition.holds), condition.condition)?;
    }
    for selection in &explanation.selections {
        print_selection(out, "", selection)?;
    }
    for added in &explanation.added {
        let prefix = if added.is_filter { "added by the filter " } else { "added: " };
        print_selection(out, prefix, &added.selection)?;
    }
    Ok(())
}

fn print_selection(out: &mut impl Write, prefix: &str, selection: &SelectionExplanation) -> Result<()> {
    writeln!(out, "  {} {prefix}{}", yes_no(selection.holds), selection.name)?;
    print_part(out, &selection.part, 2)
}

fn print_part(out: &mut impl Write, part: &NodeExplanation, depth: usize) -> Result<()> {
    let indent = "  ".repeat(depth);
    match part {
        NodeExplanation::All { holds, parts } | NodeExplanation::Any { holds, parts } => {
            let word = if matches!(part, NodeExplanation::All { .. }) { "all of" } else { "one of" };
            writeln!(out, "{indent}{} {word}", yes_no(*holds))?;
            parts.iter().try_for_each(|part| print_part(out, part, depth + 1))
        }
        NodeExplanation::Not { holds, part } => {
            writeln!(out, "{indent}{} not", yes_no(*holds))?;
            print_part(out, part, depth + 1)
        }
        NodeExplanation::Field(FieldExplanation { holds, field, written, met, unmet, values, .. }) => {
            let actual =
                if values.is_empty() { "is not there".to_owned() } else { format!("is {}", values.join(", ")) };
            let written =
                if written.is_empty() { String::new() } else { format!(" (the rule's {})", written.join(", ")) };
            let met = met.join(", ");
            let unmet = unmet.join(", ");
            writeln!(out, "{indent}{} {field}{written} {actual}; met: [{met}], unmet: [{unmet}]", yes_no(*holds))?;
            Ok(())
        }
    }
}

fn print_correlation(out: &mut impl Write, explained: &CorrelationExplanation) -> Result<()> {
    let CorrelationExplanation { rule, title, waits_for, timespan_ms, group_by, fired, feeds, groups, groups_total } =
        explained;
    let verdict = if *fired == 0 { "did not fire".to_owned() } else { format!("fired {fired} times") };
    writeln!(out, "\n{title} ({rule}) {verdict}")?;
    let by = if group_by.is_empty() { String::new() } else { format!(", by {}", group_by.join(", ")) };
    writeln!(out, "  waits for {waits_for} within {} s{by}", timespan_ms / 1_000)?;
    for feed in feeds {
        let missing: Vec<&str> = feed.missing_fields.iter().map(String::as_str).collect();
        let left_out = match feed.left_out {
            0 => String::new(),
            count => format!("; {count} of them count for nothing: they have no {}", missing.join(", ")),
        };
        writeln!(
            out,
            "  {} {} matched {} times{left_out}",
            yes_no(feed.matched > feed.left_out),
            feed.rule,
            feed.matched
        )?;
    }
    for GroupExplanation { group, fired, events, best } in groups {
        let key: Vec<String> = group.iter().map(|(field, value)| format!("{field}={value}")).collect();
        let key = if key.is_empty() { "all together".to_owned() } else { key.join(", ") };
        writeln!(out, "  {} {key}: {events} events, fired {fired} times; {best}", yes_no(*fired > 0))?;
    }
    if *groups_total > groups.len() {
        writeln!(out, "  and {} groups more", groups_total - groups.len())?;
    }
    Ok(())
}
