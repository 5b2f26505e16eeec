//! Reads a folder of settings. It takes only the files that `settings.toml` refers to, so a secret beside them stays
//! out.

use super::document::{RULES_FOLDER, SettingsDocument};
use super::files::{EXCEPTIONS_FOLDER, FileTexts, ROOT_FILE, UNPACKED_BYTES_MAX, is_safe_path};
use super::references::{ReferenceKind, join_normalized, parent, replace_in_text, replace_in_value, rules_folder};
use anyhow::{Context as _, Result, ensure};
use std::fs;
use std::path::{Path, PathBuf};

/// The file extensions of rules, packs and runbooks.
const RULE_EXTENSIONS: [&str; 4] = ["yml", "yaml", "toml", "md"];

pub fn read_folder(root: &Path) -> Result<FileTexts> {
    let mut files = FileTexts::from([(ROOT_FILE.to_owned(), read_text(&root.join(ROOT_FILE))?)]);
    for (key, value) in SettingsDocument::parse(&files)?.sections().flatten() {
        replace_in_value(key, value, &mut |reference, path| {
            follow_reference(root, reference, &join_normalized(Path::new(""), path), &mut files)
        })?;
    }
    add_rules(&root.join(EXCEPTIONS_FOLDER), Path::new(EXCEPTIONS_FOLDER), &mut files)?;
    Ok(files)
}

fn follow_reference(
    root: &Path,
    reference: ReferenceKind,
    path: &Path,
    files: &mut FileTexts,
) -> Result<Option<PathBuf>> {
    let name = path.display().to_string();
    let source = root.join(path);
    if !matches!(reference, ReferenceKind::Rules | ReferenceKind::Pipeline)
        && (reference != ReferenceKind::List || path.is_absolute())
    {
        return Ok(None);
    }
    ensure!(is_safe_path(&name), "{name} is outside the folder of the settings: move it there");
    if reference == ReferenceKind::Rules {
        ensure!(source.exists() || name == RULES_FOLDER, "{}: there is no such folder", source.display());
        return add_rules(rules_folder(&source), rules_folder(path), files).map(|()| None);
    }
    let content = read_text(&source)?;
    if files.insert(name.clone(), content.clone()).is_none() && reference == ReferenceKind::Pipeline {
        replace_in_text(&content, &mut |nested, nested_path| {
            follow_reference(root, nested, &join_normalized(parent(path), nested_path), files)
        })
        .context(name)?;
    }
    Ok(None)
}

/// Adds the rules below `from` under the path `to`.
pub(super) fn add_rules(from: &Path, to: &Path, files: &mut FileTexts) -> Result<()> {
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
            add_rules(&from, &to, files)?;
        } else if from
            .extension()
            .is_some_and(|extension| RULE_EXTENSIONS.iter().any(|known| extension.eq_ignore_ascii_case(known)))
        {
            files.insert(to.display().to_string(), read_text(&from)?);
        }
    }
    Ok(())
}

pub(super) fn read_text(path: &Path) -> Result<String> {
    let read = || {
        let advice = "a list can also stay on the nodes, under an absolute path";
        ensure!(
            fs::metadata(path)?.len() <= UNPACKED_BYTES_MAX as u64,
            "it has more than {} MiB; {advice}",
            UNPACKED_BYTES_MAX >> 20
        );
        String::from_utf8(fs::read(path)?).ok().with_context(|| format!("save it as UTF-8; {advice}"))
    };
    read().with_context(|| path.display().to_string())
}
