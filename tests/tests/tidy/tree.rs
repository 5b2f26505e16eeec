//! The text files that the checks read: those of the repository, or made-up ones with planted violations.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Folders without files of this project.
const SKIPPED_FOLDERS: [&str; 5] = ["target", ".git", "node_modules", "test-results", "proptest-regressions"];
/// The size above which files are data and not checked.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Text files by their path from the root, in order.
pub struct FileTree {
    files: BTreeMap<String, String>,
}

impl FileTree {
    /// Reads the repository.
    pub fn read_repository() -> Self {
        // Tests run in their package's folder. The folder in which this was built does not count, because clones share
        // their builds.
        let root = Path::new("..");
        let mut files = BTreeMap::new();
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            for entry in std::fs::read_dir(root.join(&folder)).expect("a folder can be read") {
                let entry = entry.expect("an entry can be read");
                let path = folder.join(entry.file_name());
                let name = entry.file_name().to_string_lossy().into_owned();
                let kind = entry.file_type().expect("an entry has a type");
                if kind.is_dir() && !SKIPPED_FOLDERS.contains(&name.as_str()) {
                    folders.push(path);
                } else if kind.is_file() && entry.metadata().is_ok_and(|data| data.len() <= FILE_BYTES_MAX) {
                    // Pictures count as empty, so that links to them can be checked. Other files that are not text, or
                    // that were removed meanwhile, are skipped.
                    let picture = name.ends_with(".webp").then(String::new);
                    if let Some(text) = picture.or_else(|| std::fs::read_to_string(root.join(&path)).ok()) {
                        files.insert(path.to_string_lossy().into_owned(), text);
                    }
                }
            }
        }
        Self { files }
    }

    /// Creates a tree of planted files.
    pub fn from_files(files: &[(&str, &str)]) -> Self {
        Self { files: files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect() }
    }

    /// Returns all files whose path has this beginning and end.
    pub fn files<'a>(&'a self, prefix: &'a str, suffix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        let entries = self.files.iter().map(|(path, text)| (path.as_str(), text.as_str()));
        entries.filter(move |(path, _)| path.starts_with(prefix) && path.ends_with(suffix))
    }

    /// Returns the text of a file.
    pub fn get(&self, path: &str) -> Option<&str> {
        self.files.get(path).map(String::as_str)
    }

    /// Whether there is such a file, or a folder with files.
    pub fn contains(&self, path: &str) -> bool {
        let folder = format!("{}/", path.trim_end_matches('/'));
        path.is_empty() || self.files.keys().any(|file| file == path || file.starts_with(&folder))
    }
}

/// Returns this project's Rust code, without third-party code and the programs that must not compile.
pub fn rust_files(tree: &FileTree) -> impl Iterator<Item = (&str, &str)> {
    tree.files("", ".rs").filter(|(path, _)| !path.starts_with("tests/ui/") && !path.contains("third-party"))
}

/// Returns the Rust code of the programs, without tests.
pub fn production_files(tree: &FileTree) -> impl Iterator<Item = (&str, &str)> {
    let is_test = |path: &str| path.ends_with("tests.rs") || path.contains("/tests/") || path.contains("/examples/");
    rust_files(tree)
        .filter(move |(path, _)| path.contains("/src/") && !is_test(path))
        .map(|(path, text)| (path, strip_tests(text)))
}

/// Returns the text of a file before its test module.
pub fn strip_tests(text: &str) -> &str {
    let end = text.match_indices("#[cfg(test)]\nmod ").find(|(offset, _)| {
        let rest = &text[*offset + "#[cfg(test)]\n".len()..];
        rest.lines().next().is_some_and(|line| line.ends_with('{'))
    });
    end.map_or(text, |(offset, _)| &text[..offset])
}
