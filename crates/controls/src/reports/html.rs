//! Writes HTML that escapes all text: markup can only come from string constants.

/// A buffer of HTML.
#[derive(Default)]
pub(super) struct HtmlWriter(String);

impl HtmlWriter {
    /// Appends markup.
    pub(super) fn markup(&mut self, markup: &'static str) -> &mut Self {
        self.0.push_str(markup);
        self
    }

    /// Appends text. Control characters, and those that change the direction of writing, become spaces.
    pub(super) fn text(&mut self, text: &str) -> &mut Self {
        for character in text.chars() {
            match character {
                '&' => self.0.push_str("&amp;"),
                '<' => self.0.push_str("&lt;"),
                '>' => self.0.push_str("&gt;"),
                '"' => self.0.push_str("&quot;"),
                '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => self.0.push(' '),
                _ => self.0.push(if character.is_control() { ' ' } else { character }),
            }
        }
        self
    }

    /// Appends an element with a text. `tag` may have attributes.
    pub(super) fn element(&mut self, tag: &'static str, text: &str) -> &mut Self {
        let name = tag.split(' ').next().unwrap_or(tag);
        self.markup("<").markup(tag).markup(">").text(text).markup("</").markup(name).markup(">\n")
    }

    /// Appends an element with a text in which `commands` are between backticks.
    pub(super) fn paragraph(&mut self, label: &'static str, text: &str) -> &mut Self {
        self.markup("<p>");
        if !label.is_empty() {
            self.element("b", label);
        }
        for (index, part) in text.split('`').enumerate() {
            let (open, close) = if index.is_multiple_of(2) { ("", "") } else { ("<code>", "</code>") };
            self.markup(open).text(part).markup(close);
        }
        self.markup("</p>\n")
    }

    /// Appends a table, or the sentence `empty` if it has no rows.
    pub(super) fn table<const N: usize>(
        &mut self,
        empty: &'static str,
        headings: [&'static str; N],
        rows: impl Iterator<Item = [String; N]>,
    ) -> &mut Self {
        let mut rows = rows.peekable();
        if rows.peek().is_none() {
            return self.element("p class=none", empty);
        }
        self.markup("<table><thead><tr>");
        for heading in headings {
            self.element("th scope=col", heading);
        }
        self.markup("</tr></thead><tbody>\n");
        for row in rows {
            self.markup("<tr>");
            for cell in &row {
                // Ids, dates and states are easier to find on one line.
                self.element(if cell.len() <= "2026-03-02 09:00".len() { "td class=short" } else { "td" }, cell);
            }
            self.markup("</tr>\n");
        }
        self.markup("</tbody></table>\n")
    }

    pub(super) fn finish(self) -> String {
        self.0
    }
}
