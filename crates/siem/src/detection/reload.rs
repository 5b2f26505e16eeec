//! Reloads the detection rules while the node runs: when files change, or on SIGHUP. Rules with errors are left out and
//! logged. If a new error would remove an existing rule, the whole new set is rejected and the old one stays in use.

use crate::rules::snapshot::{Forecasts, RuleSnapshot};
use crate::search::{Search, archiver};
use detection::packs;
use detection::rules::RuleSet;
use detection::sigma::RuleError;
use machine::command::Command;
use machine::draft::AuditDraft;
use replica::Node;
use replica::leases::handle;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum number of files and folders that are checked.
const FILES_MAX: usize = 20_000;
/// The maximum number of rules whose forecast is logged.
const FORECASTS_LOGGED_MAX: usize = 10;
/// The warning about a configuration without rules, which is seldom intended.
pub const NO_RULES_WARNING: &str = "there are no rules in detection.rules, so nothing is detected; folders inside a folder are \
                            read where a packs.toml says `nested = true`";

pub fn is_empty(rules: &RuleSet) -> bool {
    rules.rules().is_empty() && rules.correlations().is_empty()
}

fn log_errors(rules: &RuleSet, errors: &[RuleError]) {
    for error in errors {
        tracing::error!(%error, "a rule was refused");
    }
    if is_empty(rules) {
        tracing::warn!("{NO_RULES_WARNING}");
    }
}

/// Publishes the reason why some files are not in use. Receivers are not woken, because the rules are unchanged.
fn publish_error(rules: &watch::Sender<RuleSnapshot>, errors: &[RuleError], rejection: Option<&str>) {
    let skipped = || errors.first().map(|first| format!("{} rules are left out, the first: {first}", errors.len()));
    let message = rejection.map(|reason| format!("the changed rules are not in use: {reason}")).or_else(skipped);
    rules.send_if_modified(|snapshot| {
        snapshot.load_error = message;
        false
    });
}

/// Returns the reason to reject a new set: it lacks an existing rule, and has an error that the old set did not have.
fn rejection_reason(before: (&RuleSet, &[RuleError]), after: (&RuleSet, &[RuleError])) -> Option<String> {
    let ids = |rules: &RuleSet| -> BTreeSet<Arc<str>> {
        let rule_ids = rules.rules().iter().map(|rule| &rule.header.reference.id);
        rule_ids.chain(rules.correlations().iter().map(|plan| &plan.header.reference.id)).cloned().collect()
    };
    let new_ids = ids(after.0);
    let lost = ids(before.0).into_iter().find(|id| !new_ids.contains(id))?;
    // An error may have moved to another line, so only its file and reason are compared.
    let mut known_errors: Vec<(&str, String)> =
        before.1.iter().map(|error| (&*error.file, error.reason.to_string())).collect();
    // Each known error excuses only one of the current ones.
    let is_new = |error: &&RuleError| {
        let index =
            known_errors.iter().position(|(file, reason)| *file == &*error.file && *reason == error.reason.to_string());
        index.map(|index| known_errors.swap_remove(index)).is_none()
    };
    let new_errors: Vec<&RuleError> = after.1.iter().filter(is_new).collect();
    new_errors
        .first()
        .map(|first| format!("{lost} would be lost, and there are {} new errors, the first: {first}", new_errors.len()))
}

/// Returns path, size and modification time of each file in the rules' folder and in the folders that its packs name.
fn scan_files(path: &Path) -> Vec<(PathBuf, u64, Option<std::time::SystemTime>)> {
    let folder = if path.is_dir() { path } else { path.parent().unwrap_or(path) };
    let mut folders = packs::source_paths(path);
    folders.push(folder.to_owned());
    let mut files = Vec::new();
    while let Some(folder) = folders.pop() {
        if let Some(file) = std::fs::metadata(&folder).ok().filter(std::fs::Metadata::is_file) {
            files.push((folder.clone(), file.len(), file.modified().ok()));
        }
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            let Ok(meta) = entry.metadata() else { continue };
            if files.len() >= FILES_MAX {
                break;
            }
            if meta.is_dir() {
                folders.push(entry.path());
            }
            files.push((entry.path(), meta.len(), meta.modified().ok()));
        }
    }
    files.sort();
    // The folders of packs may lie inside each other.
    files.dedup();
    files
}

/// Publishes changed rules in `rules`, until the node stops. `known_errors` are those of the initial load.
pub async fn watch(mut known_errors: Vec<RuleError>, rules: watch::Sender<RuleSnapshot>, node: Arc<Node>) {
    let Some(source) = rules.borrow().source.clone() else { return };
    let Some(path) = source.folder().map(Path::to_owned) else { return };
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    let scan = async || {
        let path = path.clone();
        tokio::task::spawn_blocking(move || scan_files(&path)).await.unwrap_or_default()
    };
    publish_error(&rules, &known_errors, None);
    let mut last_scan = scan().await;
    loop {
        let is_hangup = tokio::select! {
            biased;
            received = hangup.recv() => received.is_some(),
            () = tokio::time::sleep(node.world.until_next_tick(POLL_INTERVAL)) => false,
        };
        let current = scan().await;
        if current == last_scan && !is_hangup {
            continue;
        }
        last_scan = current;
        let source = source.clone();
        let started = Instant::now();
        // Loading a public pack takes half a second, so it runs on a thread for blocking work.
        let loaded = tokio::task::spawn_blocking(move || source.load()).await;
        let rejection = match loaded {
            Ok(Ok((set, errors))) => {
                let rejection = rejection_reason((&rules.borrow().rules, &known_errors), (&set, &errors));
                if rejection.is_none() {
                    let count = set.rules().len() + set.correlations().len();
                    let milliseconds = started.elapsed().as_millis() as u64;
                    tracing::info!(count, refused = errors.len(), milliseconds, "the rules were reloaded");
                    log_errors(&set, &errors);
                    known_errors = errors;
                    rules.send_modify(|current| (current.rules, current.forecast) = (Arc::new(set), None));
                }
                rejection
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(error) => {
                tracing::error!(%error, "the rules could not be reloaded");
                continue;
            }
        };
        if let Some(reason) = &rejection {
            tracing::error!(reason, "the new rules were rejected: the old ones stay in use");
        }
        publish_error(&rules, &known_errors, rejection.as_deref());
        node.metrics.rule_reloads.with_label_values(&[if rejection.is_some() { "refused" } else { "taken" }]).inc();
        let draft = AuditDraft {
            tenant: Some("platform".into()),
            resource: Some(format!("rules/{}", node.local.name)),
            refused: rejection,
            node: node.local.id,
            ..AuditDraft::new(audit::Action::ConfigUpdate)
        };
        handle::propose_with_retry(&node, &Command::Audit(draft)).await;
    }
}

/// Estimates how many alerts changed rules raise, with a backtest over the last day of this node's archive. Their
/// rollout waits for it. Runs one backtest at a time, always of the latest rules, until the node stops.
pub async fn run_forecasts(
    sender: watch::Sender<RuleSnapshot>,
    mut rules: watch::Receiver<RuleSnapshot>,
    search: Arc<Search>,
) {
    while rules.changed().await.is_ok() {
        let snapshot = rules.borrow_and_update().clone();
        if snapshot.forecast.is_none() {
            let forecast = archiver::forecast(&search, Arc::clone(&snapshot.rules)).await;
            log_forecast(&forecast);
            add_forecast(&sender, &snapshot.rules, forecast);
        }
    }
}

/// Adds the forecast, unless newer rules have arrived.
fn add_forecast(sender: &watch::Sender<RuleSnapshot>, rules: &Arc<RuleSet>, forecast: Forecasts) {
    sender.send_if_modified(|snapshot| {
        let is_current = Arc::ptr_eq(&snapshot.rules, rules);
        if is_current {
            snapshot.forecast = Some(Arc::new(forecast));
        }
        is_current
    });
}

/// Logs the rules with the most expected alerts.
fn log_forecast(forecast: &Forecasts) {
    let mut sorted: Vec<_> = forecast.iter().collect();
    sorted.sort_by(|left, right| right.1.per_day.total_cmp(&left.1.per_day));
    for (rule, expected) in sorted.into_iter().take(FORECASTS_LOGGED_MAX) {
        let per_day = expected.per_day.ceil();
        let at_most = expected.at_most_per_day.ceil();
        tracing::info!(%rule, per_day, at_most, "expected alerts a day, estimated from the last day's events");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    const GOOD: &str = "title: A\nname: a\nlogsource: {product: p}\ndetection: {s: {x: 1}, condition: s}\n";
    /// A rule that is refused, because its condition names a missing selection.
    const BAD: &str = "title: B\nname: b\nlogsource: {product: p}\ndetection: {s: {x: 1}, condition: t}\n";

    fn load_rules(files: &[(&str, &str)]) -> (RuleSet, Vec<RuleError>) {
        let files = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        detection::rules::load_texts(files.collect())
    }

    #[test]
    fn rule_reload_is_rejected_only_if_it_breaks_a_working_rule() {
        let pack = load_rules(&[("a.yml", GOOD), ("b.yml", BAD)]);
        assert_eq!(pack.1.len(), 1);
        let rejection = |before: &(RuleSet, Vec<RuleError>), after: &[(&str, &str)]| {
            let after = load_rules(after);
            rejection_reason((&before.0, &before.1), (&after.0, &after.1))
        };
        let other = GOOD.replace("name: a", "name: c");
        let extra_file = ("c.yml", other.as_str());
        assert_eq!(rejection(&pack, &[("a.yml", GOOD), ("b.yml", BAD), extra_file]), None);
        let moved = format!("# moved\n{BAD}");
        assert_eq!(rejection(&pack, &[("a.yml", GOOD), ("b.yml", &moved)]), None);
        assert_eq!(rejection(&pack, &[("b.yml", BAD), extra_file]), None, "removing a rule is intentional");
        // A new error in another rule removes no existing rule.
        let bad = BAD.replace("name: b", "name: d");
        assert_eq!(rejection(&pack, &[("a.yml", GOOD), ("b.yml", BAD), ("d.yml", &bad)]), None);
        // A new error in an existing rule rejects the set.
        let broken = GOOD.replace("condition: s", "condition: t");
        let reason = rejection(&pack, &[("a.yml", &broken), ("b.yml", BAD)]).unwrap();
        assert!(
            reason.contains("a would be lost") && reason.contains("1 new errors") && reason.contains("a.yml:"),
            "{reason}"
        );
    }

    #[test]
    fn alert_volume_estimate_is_discarded_if_rules_changed_meanwhile() {
        let (sender, _rules) = watch::channel(RuleSnapshot::new(load_rules(&[("a.yml", GOOD)]).0));
        let first = Arc::clone(&sender.borrow().rules);
        sender.send_replace(RuleSnapshot::new(load_rules(&[("a.yml", GOOD)]).0));
        add_forecast(&sender, &first, Forecasts::new());
        assert!(sender.borrow().forecast.is_none(), "the rules changed during the forecast");
        let second = Arc::clone(&sender.borrow().rules);
        add_forecast(&sender, &second, Forecasts::new());
        assert!(sender.borrow().forecast.is_some());
    }

    #[test]
    fn rule_watcher_notices_changes_in_all_configured_folders() {
        let root = tempfile::tempdir().unwrap();
        let ours = root.path().join("ours");
        for folder in ["ours", "sigma/linux", "elsewhere"] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
        }
        let packs = "[[pack]]\nname = \"sigma\"\nfolders = [\"../sigma\"]\nnested = true\npipelines = [\"ocsf\", \"../p.yml\"]\n\n\
                     [[tenant]]\nname = \"acme\"\nrules = \"../acme.yml\"\n";
        fs::write(ours.join("packs.toml"), packs).unwrap();
        let mut last_scan = scan_files(&ours);
        for (path, is_watched) in [
            ("sigma/linux/a.yml", true),
            ("acme.yml", true),
            ("p.yml", true),
            ("ours/tenants.yml", true),
            ("elsewhere/a.yml", false),
        ] {
            fs::write(root.path().join(path), GOOD).unwrap();
            let current = scan_files(&ours);
            assert_eq!(current != last_scan, is_watched, "{path}");
            assert_eq!(scan_files(&ours.join("packs.toml")), current, "the file and its folder give the same scan");
            last_scan = current;
        }
    }
}
