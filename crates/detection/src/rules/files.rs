//! Folders of rule files. This module reads them and does not interpret their content.

use super::{FILES_MAX, RuleSet, load_texts_with};
use crate::sigma::{FILE_SIZE_BYTES_MAX, Pipeline, RuleError, RuleErrorKind};
use events::source::text;
use std::path::{Path, PathBuf};

/// The maximum depth of subfolders.
const FOLDER_DEPTH_MAX: usize = 16;
/// The maximum number of rule files that are listed to select those that are read.
const FILES_LISTED_MAX: usize = 100 * FILES_MAX;

/// Reads the `.yml` and `.yaml` files of a folder, without its subfolders, in the order of their names.
pub fn load_dir(path: &Path) -> (RuleSet, Vec<RuleError>) {
    load(path, false, &Pipeline::default())
}

/// Reads the rule files of a folder and its subfolders and applies a pipeline.
pub fn load_tree(path: &Path, pipeline: &Pipeline) -> (RuleSet, Vec<RuleError>) {
    load(path, true, pipeline)
}

fn load(path: &Path, nested: bool, pipeline: &Pipeline) -> (RuleSet, Vec<RuleError>) {
    let (texts, mut errors) = read_folder(path, nested);
    let (rules, parse_errors) = load_texts_with(texts, pipeline);
    errors.extend(parse_errors);
    (rules, errors)
}

/// Returns the rule files of a folder with their relative names, and errors for those that cannot be read.
pub(crate) fn read_folder(path: &Path, nested: bool) -> (Vec<(String, String)>, Vec<RuleError>) {
    let mut folder_scan = FolderScan::default();
    folder_scan.scan(path, if nested { FOLDER_DEPTH_MAX } else { 0 }, nested);
    let FolderScan { mut files, mut errors } = folder_scan;
    // The order ensures that every node leaves out the same files.
    files.sort();
    if files.len() > FILES_MAX {
        errors.push(file_error(path, RuleErrorKind::TooManyFiles));
        files.truncate(FILES_MAX);
    }
    let mut texts = Vec::new();
    for file in files {
        match read_file(&file, FILE_SIZE_BYTES_MAX) {
            Ok(text) => {
                let name = file.strip_prefix(path).unwrap_or(&file).to_string_lossy().into_owned();
                texts.push((name, text));
            }
            Err(reason) => errors.push(file_error(&file, reason)),
        }
    }
    (texts, errors)
}

/// Reads a text file that must not be larger than `size_bytes_max`.
pub(crate) fn read_file(path: &Path, size_bytes_max: usize) -> Result<String, RuleErrorKind> {
    let unreadable = |error: std::io::Error| RuleErrorKind::Unreadable { cause: error.to_string() };
    if std::fs::metadata(path).map_err(unreadable)?.len() > size_bytes_max as u64 {
        return Err(RuleErrorKind::TooLarge);
    }
    let text = text::decode_document(std::fs::read(path).map_err(unreadable)?);
    // The file may have grown since its size was checked.
    if text.len() > size_bytes_max { Err(RuleErrorKind::TooLarge) } else { Ok(text) }
}

fn file_error(path: &Path, reason: RuleErrorKind) -> RuleError {
    RuleError { file: path.display().to_string().into(), line: 1, reason }
}

/// The rule files and the errors found in a folder tree.
#[derive(Default)]
struct FolderScan {
    files: Vec<PathBuf>,
    errors: Vec<RuleError>,
}

impl FolderScan {
    fn scan(&mut self, folder: &Path, depth_left: usize, nested: bool) {
        let unreadable = |error: std::io::Error| RuleErrorKind::Unreadable { cause: error.to_string() };
        let entries = match std::fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) => return self.errors.push(file_error(folder, unreadable(error))),
        };
        for entry in entries {
            let entry = match entry {
                Ok(entry) => entry,
                Err(error) => return self.errors.push(file_error(folder, unreadable(error))),
            };
            // Hidden entries are skipped: folders such as `.git`, and those with earlier states of mounted files.
            if self.files.len() > FILES_LISTED_MAX || entry.file_name().to_string_lossy().starts_with('.') {
                continue;
            }
            let path = entry.path();
            let is_rule = path.extension().is_some_and(|extension| extension == "yml" || extension == "yaml");
            if path.is_file() {
                self.files.extend(is_rule.then_some(path));
            } else if nested && path.is_dir() {
                if path.is_symlink() {
                    self.errors.push(file_error(&path, RuleErrorKind::SymlinkedFolder));
                } else if depth_left == 0 {
                    self.errors.push(file_error(&path, RuleErrorKind::TooDeep));
                } else {
                    self.scan(&path, depth_left - 1, nested);
                }
            }
        }
    }
}
