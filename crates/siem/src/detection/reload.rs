//! Reloads the detection rules while the node runs: when files change, or on SIGHUP. Rules with errors are left out and
//! logged. If a new error would remove an existing rule, the whole new set is rejected and the old one stays in use.

use crate::rules::snapshot::{Forecasts, RuleSnapshot};
use crate::rules::source::RuleSource;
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

/// The interval between checks of the files.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// The maximum number of files and folders that are checked.
const FILES_MAX: usize = 20_000;
/// The maximum number of rules whose forecast is logged.
const FORECASTS_TOLD: usize = 10;
/// The warning about a configuration without rules, which is seldom intended.
pub const NO_RULES: &str = "there are no rules in detection.rules, so nothing is detected; folders inside a folder are \
                            read where a packs.toml says `nested = true`";

/// Returns whether the set has no rules and no correlations.
pub fn is_empty(rules: &RuleSet) -> bool {
    rules.rules().is_empty() && rules.correlations().is_empty()
}

fn told(rules: &RuleSet, errors: &[RuleError]) {
    for error in errors {
        tracing::error!(%error, "a rule was refused");
    }
    if is_empty(rules) {
        tracing::warn!("{NO_RULES}");
    }
}

/// Returns the reason to reject a new set: an existing rule is missing, and there is an error that was not there
/// before.
fn refusal(before: (&RuleSet, &[RuleError]), now: (&RuleSet, &[RuleError])) -> Option<String> {
    let ids = |rules: &RuleSet| -> BTreeSet<Arc<str>> {
        let of_rules = rules.rules().iter().map(|rule| &rule.header.reference.id);
        of_rules.chain(rules.correlations().iter().map(|plan| &plan.header.reference.id)).cloned().collect()
    };
    let kept = ids(now.0);
    let lost = ids(before.0).into_iter().find(|id| !kept.contains(id))?;
    // An error may have moved to another line, so only its file and reason are compared.
    let mut known: Vec<(&str, String)> =
        before.1.iter().map(|error| (&*error.file, error.reason.to_string())).collect();
    let is_new = |error: &&RuleError| {
        let place = known.iter().position(|(file, why)| *file == &*error.file && *why == error.reason.to_string());
        place.map(|place| known.swap_remove(place)).is_none()
    };
    let fresh: Vec<&RuleError> = now.1.iter().filter(is_new).collect();
    fresh
        .first()
        .map(|first| format!("{lost} would be lost, and there are {} new errors, the first: {first}", fresh.len()))
}

/// Returns the path, size and modification time of the files in the rules' folder and in the folders that its packs
/// name.
fn look(path: &Path) -> Vec<(PathBuf, u64, Option<std::time::SystemTime>)> {
    let folder = if path.is_dir() { path } else { path.parent().unwrap_or(path) };
    let mut folders = packs::sources(path);
    folders.push(folder.to_owned());
    let mut seen = Vec::new();
    while let Some(folder) = folders.pop() {
        if let Some(file) = std::fs::metadata(&folder).ok().filter(std::fs::Metadata::is_file) {
            seen.push((folder.clone(), file.len(), file.modified().ok()));
        }
        for entry in std::fs::read_dir(&folder).into_iter().flatten().flatten() {
            let Ok(meta) = entry.metadata() else { continue };
            if seen.len() >= FILES_MAX {
                break;
            }
            if meta.is_dir() {
                folders.push(entry.path());
            }
            seen.push((entry.path(), meta.len(), meta.modified().ok()));
        }
    }
    seen.sort();
    // The folders of packs may lie inside each other.
    seen.dedup();
    seen
}

/// Reloads the rules when they change and sends them to `rules`. `known` are the errors that were there at the start.
/// Runs until the node stops.
pub async fn watch(source: RuleSource, mut known: Vec<RuleError>, rules: watch::Sender<RuleSnapshot>, node: Arc<Node>) {
    let Some(path) = source.folder().map(Path::to_owned) else { return };
    let Ok(mut hangup) = signal(SignalKind::hangup()) else { return };
    let look = async || {
        let path = path.clone();
        tokio::task::spawn_blocking(move || look(&path)).await.unwrap_or_default()
    };
    let mut seen = look().await;
    loop {
        let is_told = tokio::select! {
            biased;
            told = hangup.recv() => told.is_some(),
            () = tokio::time::sleep(node.world.until_beat(LOOK_EVERY)) => false,
        };
        let now = look().await;
        if now == seen && !is_told {
            continue;
        }
        seen = now;
        let (source, began) = (source.clone(), Instant::now());
        // Loading a public pack takes half a second, so it runs on a thread for blocking work.
        let loaded = tokio::task::spawn_blocking(move || source.load()).await;
        let refused = match loaded {
            Ok(Ok((set, errors))) => {
                let refused = refusal((&rules.borrow().rules, &known), (&set, &errors));
                if refused.is_none() {
                    let count = set.rules().len() + set.correlations().len();
                    let milliseconds = began.elapsed().as_millis() as u64;
                    tracing::info!(count, refused = errors.len(), milliseconds, "the rules were reloaded");
                    told(&set, &errors);
                    known = errors;
                    rules.send_replace(RuleSnapshot::of(set));
                }
                refused
            }
            Ok(Err(error)) => Some(error.to_string()),
            Err(error) => {
                tracing::error!(%error, "the rules could not be reloaded");
                continue;
            }
        };
        if let Some(why) = &refused {
            tracing::error!(why, "the new rules were rejected: the old ones stay in use");
        }
        node.metrics.rules.with_label_values(&[if refused.is_some() { "refused" } else { "taken" }]).inc();
        let draft = AuditDraft {
            tenant: Some("platform".into()),
            resource: Some(format!("rules/{}", node.local.name)),
            refused,
            node: node.local.id,
            ..AuditDraft::new(audit::Action::ConfigUpdate)
        };
        handle::certainly(&node, &Command::Note(draft)).await;
    }
}

/// Estimates how many alerts changed rules raise, with a backtest over the last day of this node's archive. The rollout
/// of the rules waits for it. Runs one backtest at a time; rules that arrive meanwhile are next. Runs until the node
/// stops.
pub async fn keep_forecasting(
    tell: watch::Sender<RuleSnapshot>,
    mut rules: watch::Receiver<RuleSnapshot>,
    search: Arc<Search>,
) {
    while rules.changed().await.is_ok() {
        let known = rules.borrow_and_update().clone();
        if known.forecast.is_none() {
            let forecast = archiver::forecast(&search, Arc::clone(&known.rules)).await;
            tell_forecast(&forecast);
            add_forecast(&tell, &known.rules, forecast);
        }
    }
}

/// Adds the forecast, unless newer rules have arrived.
fn add_forecast(tell: &watch::Sender<RuleSnapshot>, of: &Arc<RuleSet>, forecast: Forecasts) {
    tell.send_if_modified(|known| {
        let is_theirs = Arc::ptr_eq(&known.rules, of);
        if is_theirs {
            known.forecast = Some(Arc::new(forecast));
        }
        is_theirs
    });
}

/// Logs the rules with the most expected alerts.
fn tell_forecast(forecast: &Forecasts) {
    let mut most: Vec<_> = forecast.iter().collect();
    most.sort_by(|one, other| other.1.per_day.total_cmp(&one.1.per_day));
    for (rule, expected) in most.into_iter().take(FORECASTS_TOLD) {
        let (per_day, at_most) = (expected.per_day.ceil(), expected.at_most_per_day.ceil());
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

    fn set(files: &[(&str, &str)]) -> (RuleSet, Vec<RuleError>) {
        let files = files.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned()));
        detection::rules::load_texts(files.collect())
    }

    #[test]
    fn a_pack_with_a_rule_that_is_not_understood_can_be_read_again() {
        let pack = set(&[("a.yml", GOOD), ("b.yml", BAD)]);
        assert_eq!(pack.1.len(), 1);
        let refused = |before: &(RuleSet, Vec<RuleError>), now: &[(&str, &str)]| {
            let now = set(now);
            refusal((&before.0, &before.1), (&now.0, &now.1))
        };
        let other = GOOD.replace("name: a", "name: c");
        let more = ("c.yml", other.as_str());
        assert_eq!(refused(&pack, &[("a.yml", GOOD), ("b.yml", BAD), more]), None);
        let moved = format!("# moved\n{BAD}");
        assert_eq!(refused(&pack, &[("a.yml", GOOD), ("b.yml", &moved)]), None);
        assert_eq!(refused(&pack, &[("b.yml", BAD), more]), None, "who takes a rule away means it");
        // A new error in another rule removes no existing rule.
        let bad = BAD.replace("name: b", "name: d");
        assert_eq!(refused(&pack, &[("a.yml", GOOD), ("b.yml", BAD), ("d.yml", &bad)]), None);
        // A new error in an existing rule rejects the set.
        let broken = GOOD.replace("condition: s", "condition: t");
        let why = refused(&pack, &[("a.yml", &broken), ("b.yml", BAD)]).unwrap();
        assert!(why.contains("a would be lost") && why.contains("1 new errors") && why.contains("a.yml:"), "{why}");
    }

    #[test]
    fn a_forecast_is_of_the_rules_it_was_made_for() {
        let (tell, _rules) = watch::channel(RuleSnapshot::of(set(&[("a.yml", GOOD)]).0));
        let first = Arc::clone(&tell.borrow().rules);
        tell.send_replace(RuleSnapshot::of(set(&[("a.yml", GOOD)]).0));
        add_forecast(&tell, &first, Forecasts::new());
        assert!(tell.borrow().forecast.is_none(), "newer rules came meanwhile");
        let second = Arc::clone(&tell.borrow().rules);
        add_forecast(&tell, &second, Forecasts::new());
        assert!(tell.borrow().forecast.is_some());
    }

    #[test]
    fn folders_outside_that_packs_name_are_looked_at() {
        let root = tempfile::tempdir().unwrap();
        let ours = root.path().join("ours");
        for folder in ["ours", "sigma/linux", "elsewhere"] {
            fs::create_dir_all(root.path().join(folder)).unwrap();
        }
        let packs = "[[pack]]\nname = \"sigma\"\nfolders = [\"../sigma\"]\nnested = true\npipelines = [\"ocsf\", \"../p.yml\"]\n\n\
                     [[tenant]]\nname = \"acme\"\nrules = \"../acme.yml\"\n";
        fs::write(ours.join("packs.toml"), packs).unwrap();
        let mut seen = look(&ours);
        for (path, is_seen) in [
            ("sigma/linux/a.yml", true),
            ("acme.yml", true),
            ("p.yml", true),
            ("ours/tenants.yml", true),
            ("elsewhere/a.yml", false),
        ] {
            fs::write(root.path().join(path), GOOD).unwrap();
            let now = look(&ours);
            assert_eq!(now != seen, is_seen, "{path}");
            assert_eq!(look(&ours.join("packs.toml")), now, "by its file it is the same");
            seen = now;
        }
    }
}
