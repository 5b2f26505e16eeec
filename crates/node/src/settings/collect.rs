//! Reads a folder of settings. It takes only the files that `settings.toml` refers to, so a secret beside them stays
//! out.

use super::document::{Document, RULES_FOLDER};
use super::files::{BYTES_MAX, EXCEPTIONS, Files, ROOT, is_plain};
use super::references::{Reference, joined, parent, replace_in_text, replace_in_value, rules_folder};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// The file extensions of rules, packs and runbooks.
const RULE_FILES: [&str; 4] = ["yml", "yaml", "toml", "md"];

pub fn folder(root: &Path) -> Result<Files> {
    let mut files = Files::from([(ROOT.to_owned(), text(&root.join(ROOT))?)]);
    for (key, value) in Document::of(&files)?.sections().flatten() {
        replace_in_value(key, value, &mut |reference, path| {
            follow(root, reference, &joined(Path::new(""), path), &mut files)
        })?;
    }
    rules(&root.join(EXCEPTIONS), Path::new(EXCEPTIONS), &mut files)?;
    Ok(files)
}

fn follow(root: &Path, reference: Reference, path: &Path, files: &mut Files) -> Result<Option<PathBuf>> {
    let name = path.display().to_string();
    let source = root.join(path);
    if !matches!(reference, Reference::Rules | Reference::Pipeline)
        && (reference != Reference::List || path.is_absolute())
    {
        return Ok(None);
    }
    ensure!(is_plain(&name), "{name} is outside the folder of the settings: move it there");
    if reference == Reference::Rules {
        ensure!(source.exists() || name == RULES_FOLDER, "{}: there is no such folder", source.display());
        return rules(rules_folder(&source), rules_folder(path), files).map(|()| None);
    }
    let content = text(&source)?;
    if files.insert(name.clone(), content.clone()).is_none() && reference == Reference::Pipeline {
        replace_in_text(&content, &mut |inner, list| follow(root, inner, &joined(parent(path), list), files))
            .context(name)?;
    }
    Ok(None)
}

/// Adds the rules below `from` under the path `to`.
pub(super) fn rules(from: &Path, to: &Path, files: &mut Files) -> Result<()> {
    if !from.exists() {
        return Ok(());
    }
    for entry in fs::read_dir(from).with_context(|| from.display().to_string())? {
        let name = entry?.file_name();
        let from = from.join(&name);
        let to = to.join(&name);
        if name.as_encoded_bytes().starts_with(b".") {
            continue;
        } else if from.is_dir() {
            rules(&from, &to, files)?;
        } else if from
            .extension()
            .is_some_and(|ending| RULE_FILES.iter().any(|known| ending.eq_ignore_ascii_case(known)))
        {
            files.insert(to.display().to_string(), text(&from)?);
        }
    }
    Ok(())
}

pub(super) fn text(path: &Path) -> Result<String> {
    let read = || {
        let advice = "a list can also stay on the nodes, under an absolute path";
        ensure!(fs::metadata(path)?.len() <= BYTES_MAX as u64, "it has more than {} MiB; {advice}", BYTES_MAX >> 20);
        String::from_utf8(fs::read(path)?).ok().with_context(|| format!("save it as UTF-8; {advice}"))
    };
    read().with_context(|| path.display().to_string())
}
