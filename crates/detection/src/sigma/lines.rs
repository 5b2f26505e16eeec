//! Positions in a rule file: its documents, and the lines of keys.

/// Returns the documents of a file, each with the line at which it begins, from 1, and its text.
pub(super) fn split_documents(text: &str) -> Vec<(u32, &str)> {
    let mut documents = Vec::new();
    let mut start = 0;
    let mut start_line = 1;
    let mut offset = 0;
    for (line, full_line) in (1..).zip(text.split_inclusive('\n')) {
        let next = offset + full_line.len();
        let trimmed = full_line.trim_end();
        if trimmed == "---" {
            documents.push((start_line, &text[start..offset]));
            start = next;
            start_line = line + 1;
        } else if trimmed.starts_with("--- ") {
            // The document begins on the same line.
            documents.push((start_line, &text[start..offset]));
            start = offset + "--- ".len();
            start_line = line;
        }
        offset = next;
    }
    documents.push((start_line, &text[start..]));
    documents.retain(|(_, text)| {
        text.lines().any(|line| {
            let line = line.trim();
            // A line that begins with a percent sign is a directive of the file and belongs to no document.
            !line.is_empty() && !line.starts_with(['#', '%']) && line != "..."
        })
    });
    documents
}

/// Returns the line of the file at which a word first occurs as a key or an entry. If it never does, returns the line
/// at which it first occurs at all.
pub(super) fn find_line(document: &str, start_line: u32, word: &str) -> u32 {
    let lines = || document.lines().enumerate().filter(|(_, line)| !line.trim_start().starts_with('#'));
    let as_key = lines().find(|(_, line)| occurs_as_key(line, word));
    let index = as_key.or_else(|| lines().find(|(_, line)| line.contains(word))).map(|(index, _)| index);
    start_line + index.and_then(|index| u32::try_from(index).ok()).unwrap_or(0)
}

/// Returns whether a word stands alone at the beginning of a line, or after a bracket or a comma.
fn occurs_as_key(line: &str, word: &str) -> bool {
    !word.is_empty()
        && line.match_indices(word).any(|(offset, _)| {
            let before = line[..offset].trim_end_matches(['"', '\'']).trim_end();
            let after = line[offset + word.len()..].trim_start_matches(['"', '\'']);
            (before.is_empty() || before.ends_with(['-', '{', '[', ',', '?']))
                && (after.is_empty() || after.starts_with([':', ',', ']', '}']))
        })
}
