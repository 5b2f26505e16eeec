//! `holdfast rules`: checks, tests and explains detection rules without a cluster. [`live`] has the commands with one.

mod explain;
mod input;
mod live;

use anyhow::{Context as _, Result, bail};
use clap::Subcommand;
use detection::normalise::normalise;
use detection::report::{self, CASES_FILE_BYTES_MAX, CheckReport, EventCatalog, FindingKind};
use input::{EventFormat, EventsArgs, RulesArgs};
use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};

#[derive(Subcommand)]
pub enum Command {
    #[command(flatten)]
    Live(live::Command),
    /// Check rules: list errors, rules that can never fire, slow rules, and names that built-in rules have too. Fails if
    /// a document is refused.
    #[command(after_help = "Examples:\n  \
        holdfast rules check cluster/rules\n  \
        holdfast rules check packs.toml --tenant acme\n  \
        holdfast rules check sigma/rules --nested --pipeline ocsf\n  \
        holdfast rules check sigma/rules --nested --events yesterday.ndjson   # also: which rules no such event can meet")]
    Check {
        #[command(flatten)]
        rules: RulesArgs,
        /// A file of past events; `-` is standard input. With it, the check also lists rules whose log source or fields
        /// no event has.
        #[arg(long)]
        events: Option<PathBuf>,
        /// The format of each line of events.
        #[arg(long, value_enum, default_value = "json")]
        format: EventFormat,
    },
    /// Run the rules' test cases: events, and the alerts that must follow. Fails if a case fails.
    #[command(after_help = "A file of cases, in `tests/` beside the rules:\n  \
        - name: five failures\n    \
          expect: [brute_force]      # these alerts and no others; a tenant's as tenant/rule\n    \
          near: [spraying]           # rules that it nearly triggers; rules without such a case are listed\n    \
          events:\n      \
          - {count: 5, every_s: 30, audit: {action: login.failed, outcome: failure, user: ann, address: 203.0.113.9}}\n      \
          - {after_s: 60, syslog: \"<38>1 {time} h sshd 1 - - Accepted password for ann from 203.0.113.9 port 5 ssh2\"}")]
    Test {
        #[command(flatten)]
        rules: RulesArgs,
        /// The folder with the test cases; by default `tests` inside the rules' folder.
        #[arg(long)]
        cases: Option<PathBuf>,
    },
    /// Explain why a rule matches an event or not, and why a correlation fired for the events or what was missing.
    #[command(after_help = "Examples:\n  \
        echo '{\"user\":\"ann\"}' | holdfast rules explain cluster/rules --rule ssh_failed\n  \
        holdfast rules explain cluster/rules --rule ssh_brute_force --format syslog --events auth.log")]
    Explain {
        #[command(flatten)]
        rules: RulesArgs,
        /// The id or name of a rule or correlation. By default, every rule that matches and its correlations are
        /// explained.
        #[arg(long)]
        rule: Option<String>,
        #[command(flatten)]
        events: EventsArgs,
    },
    /// Show which ATT&CK tactics and techniques the rules cover, and with which log sources.
    Coverage {
        #[command(flatten)]
        rules: RulesArgs,
    },
    /// Run rules over past events: show the alerts, and how many a day to expect from each rule.
    #[command(after_help = "Example:\n  holdfast rules backtest cluster/rules --events yesterday.ndjson")]
    Backtest {
        #[command(flatten)]
        rules: RulesArgs,
        #[command(flatten)]
        events: EventsArgs,
    },
}

pub async fn run(command: &Command) -> Result<()> {
    match command {
        Command::Live(command) => live::run(command).await,
        Command::Check { rules, events, format } => check(rules, events.as_deref(), *format),
        Command::Test { rules, cases } => test(rules, cases.as_deref()),
        Command::Explain { rules, rule, events } => explain::explain(rules, rule.as_deref(), events),
        Command::Coverage { rules } => coverage(rules),
        Command::Backtest { rules, events } => backtest(rules, events),
    }
}

fn check(rules: &RulesArgs, events: Option<&Path>, format: EventFormat) -> Result<()> {
    let (set, errors) = rules.load()?;
    // The log sources and fields that events are known to have: the platform's own, and those in `--events`.
    let mut known = EventCatalog::platform();
    if let Some(path) = events {
        let path = (path != Path::new("-")).then(|| path.to_owned());
        let raw_events = EventsArgs { events: path, format }.read()?;
        let events: Vec<_> = raw_events.iter().filter_map(|raw| normalise(raw).ok()).collect();
        known = known.with_samples(&events);
    }
    let report = CheckReport { shadowed: rules.shadowed()?, ..report::check(&set, &errors, &known) };
    if !rules.print_json(&report)? {
        for shadowed in &report.shadowed {
            eprintln!("warning: {shadowed}");
        }
        for error in &report.errors {
            println!("{}:{}: {}", error.file, error.line, error.reason);
        }
        for finding in &report.findings {
            let description = match &finding.kind {
                FindingKind::Contradiction => "never fires: its conditions contradict each other".to_owned(),
                FindingKind::UnmatchedSource { source } => {
                    format!("never fires here: nothing sends {}", serde_json::to_string(source)?)
                }
                FindingKind::UnknownField { field, never: true } => {
                    format!("never fires: its events have no field '{field}'")
                }
                FindingKind::UnknownField { field, never: false } => {
                    format!("a part of it never holds: its events have no field '{field}'")
                }
                FindingKind::NeverFed => "never fires: too few of its rules ever match".to_owned(),
                FindingKind::EmptyBounds => "never fires: no number is within its bounds".to_owned(),
                FindingKind::OddAlias { message } => message.clone(),
                FindingKind::NarrowsNothing => "narrows no rule".to_owned(),
                FindingKind::EvaluatedAlways => "slow: it is evaluated for every event of its log source".to_owned(),
            };
            println!("{}:{}: {}: {description}", finding.file, finding.line, finding.rule);
        }
        let never: BTreeSet<_> = report
            .findings
            .iter()
            .filter(|finding| finding.kind.never_fires())
            .map(|finding| (&finding.file, finding.line))
            .collect();
        println!(
            "{} rules, {} correlations and {} filters; {} never fire, {} documents are refused",
            report.rules,
            report.correlations,
            report.filters,
            never.len(),
            report.errors.len()
        );
    }
    if report.errors.is_empty() { Ok(()) } else { bail!("{} documents are refused", report.errors.len()) }
}

fn test(rules: &RulesArgs, cases: Option<&Path>) -> Result<()> {
    let (set, refused) = rules.load_and_count()?;
    let folder = cases.map_or_else(|| rules.base_folder().join("tests"), Path::to_owned);
    let mut files = Vec::new();
    for entry in std::fs::read_dir(&folder).with_context(|| folder.display().to_string())? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml") {
            let name = path.display().to_string();
            let size_bytes = std::fs::metadata(&path).with_context(|| name.clone())?.len();
            let is_small = size_bytes <= CASES_FILE_BYTES_MAX as u64;
            anyhow::ensure!(is_small, "{name}: {size_bytes} bytes, at most {CASES_FILE_BYTES_MAX}");
            files.push((name.clone(), std::fs::read_to_string(&path).with_context(|| name)?));
        }
    }
    files.sort();
    let report = report::run_tests(&set, &files);
    if !rules.print_json(&report)? {
        for case in &report.cases {
            let list = |label: &str, rules: &[String]| {
                if rules.is_empty() { String::new() } else { format!("; {label} {}", rules.join(", ")) }
            };
            let error = case.error.as_ref().map(|error| format!("; {error}")).unwrap_or_default();
            let details = format!("{}{}{error}", list("missing", &case.missing), list("unexpected", &case.unexpected));
            if !details.is_empty() {
                println!("FAILED {}: {}{details}", case.file, case.name);
            }
        }
        if !report.untested.is_empty() {
            println!("without a case: {}", report.untested.join(", "));
        }
        if !report.without_near_miss.is_empty() {
            println!("without a case near them: {}", report.without_near_miss.join(", "));
        }
        println!("{} passed, {} failed", report.passed, report.failed);
    }
    anyhow::ensure!(report.failed == 0, "{} cases failed", report.failed);
    anyhow::ensure!(refused == 0, "{refused} documents of rules are refused");
    anyhow::ensure!(!report.cases.is_empty(), "{}: there are no cases", folder.display());
    Ok(())
}

fn coverage(rules: &RulesArgs) -> Result<()> {
    let report = report::coverage(&rules.load_all()?);
    if rules.print_json(&report)? {
        return Ok(());
    }
    for (title, covered) in [("tactic", &report.tactics), ("technique", &report.techniques)] {
        let mut table = comfy_table::Table::new();
        table.set_header([title, "rules", "alerting", "log sources"]);
        for (name, covered) in covered {
            let sources: Vec<&str> = covered.sources.iter().map(String::as_str).collect();
            table.add_row([name.clone(), covered.rules.to_string(), covered.alerting.to_string(), sources.join(", ")]);
        }
        println!("{table}");
    }
    for (old, new) in &report.renamed {
        println!("renamed: {old} is {new} today");
    }
    println!("{} rules, {} without a technique", report.rules, report.without_technique);
    Ok(())
}

fn backtest(rules: &RulesArgs, events: &EventsArgs) -> Result<()> {
    let set = rules.load_all()?;
    let report = report::backtest(&set, input::join_calls(events.read()?));
    if report.events > 0 && report.rejected.values().sum::<u64>() == report.events {
        let reasons: Vec<&str> = report.rejected.keys().map(String::as_str).collect();
        anyhow::bail!("no event can be read ({}): for lines of a log give --format syslog", reasons.join(", "));
    }
    if rules.print_json(&report)? {
        return Ok(());
    }
    let mut table = comfy_table::Table::new();
    table.set_header(["rule", "hits", "each an alert", "title"]);
    for rule in &report.rules {
        let alerts = if rule.alerts { "yes" } else { "no" };
        table.add_row([rule.rule.clone(), rule.hits.to_string(), alerts.into(), rule.title.clone()]);
    }
    println!("{table}");
    let mut table = comfy_table::Table::new();
    table.set_header(["alerts of", "alerts", "a day", "at most a day (99 %)"]);
    for (rule, forecast) in &report.alerts {
        let [day, at_most] = [forecast.per_day, forecast.at_most_per_day].map(|number| format!("{number:.1}"));
        table.add_row([rule.clone(), forecast.alerts.to_string(), day, at_most]);
    }
    println!("{table}");
    for (reason, count) in &report.rejected {
        println!("rejected: {count} ({reason})");
    }
    println!("{} events in {:.1} hours", report.events, report.span_ms as f64 / 3_600_000.0);
    std::io::stdout().flush().map_err(Into::into)
}
