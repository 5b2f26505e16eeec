//! Finds the rows and columns of a sheet that a filter or its author has hidden. `calamine` does not report them.

use quick_xml::events::{BytesStart, Event};
use std::collections::BTreeSet;
use std::io::{self, BufReader, Cursor, Read as _};
use std::ops::RangeInclusive;
use zip::ZipArchive;

/// The limit of Excel. Rows and ranges of columns beyond it are not noted.
const ROWS_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct HiddenCells {
    /// The numbers of rows and of columns, from 1.
    rows: BTreeSet<u64>,
    columns: Vec<RangeInclusive<u64>>,
}

/// The parts of a workbook, each of which is read up to a size.
struct WorkbookParts<'a> {
    zip: ZipArchive<Cursor<&'a [u8]>>,
    size_bytes_max: u64,
}

impl HiddenCells {
    /// Reads the sheet at a position among all sheets of a workbook.
    pub(super) fn read(workbook: &[u8], sheet_index: usize, size_bytes_max: u64) -> io::Result<Self> {
        let mut parts = WorkbookParts { zip: ZipArchive::new(Cursor::new(workbook))?, size_bytes_max };
        let mut hidden = Self::default();
        let mut line = 0_u64;
        let Some(path) = parts.sheet_path(sheet_index)? else { return Ok(hidden) };
        parts.for_each_element(&path, |name, element| {
            let number = |name| attribute(element, name)?.parse::<u64>().ok();
            let is_hidden = || {
                attribute(element, "hidden").is_some_and(|value| value == "1" || value == "true")
                    && hidden.rows.len() + hidden.columns.len() < ROWS_MAX
            };
            if name == "row" {
                // A row without a number follows the one before.
                line = number("r").unwrap_or(line.saturating_add(1));
                if is_hidden() {
                    hidden.rows.insert(line);
                }
            } else if name == "col" && is_hidden() {
                hidden.columns.extend(number("min").zip(number("max")).map(|(first, last)| first..=last));
            }
        })?;
        Ok(hidden)
    }

    pub(super) fn has_row(&self, line: u64) -> bool {
        self.rows.contains(&line)
    }

    /// `column` counts from 0.
    pub(super) fn has_column(&self, column: usize) -> bool {
        self.columns.iter().any(|range| range.contains(&(column as u64 + 1)))
    }
}

impl WorkbookParts<'_> {
    /// The workbook names a relationship for each sheet, and the relationship its part.
    fn sheet_path(&mut self, sheet_index: usize) -> io::Result<Option<String>> {
        let mut count = 0;
        let mut id = None;
        let mut target = None;
        self.for_each_element("xl/workbook.xml", |name, element| {
            if name == "sheet" && count == sheet_index {
                id = attribute(element, "id");
            }
            count += usize::from(name == "sheet");
        })?;
        self.for_each_element("xl/_rels/workbook.xml.rels", |_, element| {
            if id.is_some() && attribute(element, "Id") == id {
                target = attribute(element, "Target");
            }
        })?;
        Ok(target.map(|target| target.strip_prefix('/').map_or_else(|| format!("xl/{target}"), str::to_owned)))
    }

    /// Passes the start of each element of a part to `on_element`, with its local name. A missing part has none.
    fn for_each_element(&mut self, path: &str, mut on_element: impl FnMut(&str, &BytesStart<'_>)) -> io::Result<()> {
        let Ok(part) = self.zip.by_name(path) else { return Ok(()) };
        let mut reader = quick_xml::Reader::from_reader(BufReader::new(part.take(self.size_bytes_max)));
        // As `calamine` reads it.
        reader.config_mut().check_end_names = false;
        let mut buffer = Vec::new();
        loop {
            match reader.read_event_into(&mut buffer).map_err(io::Error::other)? {
                Event::Start(element) | Event::Empty(element) => {
                    on_element(element.local_name().into_inner(), &element)
                }
                Event::Eof => return Ok(()),
                _ => {}
            }
            buffer.clear();
        }
    }
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Option<String> {
    let mut attributes = element.attributes().flatten();
    attributes
        .find(|candidate| candidate.key.local_name().into_inner() == name)
        .map(|candidate| candidate.value.into_owned())
}
