//! Finds the rows and columns of a sheet that a filter or its author has hidden. `calamine` does not report them.

use quick_xml::events::{BytesStart, Event};
use std::collections::BTreeSet;
use std::io::{self, BufReader, Cursor, Read as _};
use std::ops::RangeInclusive;
use zip::ZipArchive;

/// The limit of Excel. Rows and ranges of columns beyond it are not noted.
const ROWS_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Hidden {
    /// The numbers of rows and of columns, from 1.
    rows: BTreeSet<u64>,
    columns: Vec<RangeInclusive<u64>>,
}

/// The parts of a workbook, each of which is read up to a size.
struct Parts<'a> {
    zip: ZipArchive<Cursor<&'a [u8]>>,
    size_bytes_max: u64,
}

impl Hidden {
    /// Reads the sheet at a position among all sheets of a workbook.
    pub(super) fn of(book: &[u8], position: usize, size_bytes_max: u64) -> io::Result<Self> {
        let mut parts = Parts { zip: ZipArchive::new(Cursor::new(book))?, size_bytes_max };
        let mut hidden = Self::default();
        let mut line = 0_u64;
        let Some(path) = parts.path_of_sheet(position)? else { return Ok(hidden) };
        parts.elements(&path, |name, element| {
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

impl Parts<'_> {
    /// The workbook names a relationship for each sheet, and the relationship its part.
    fn path_of_sheet(&mut self, position: usize) -> io::Result<Option<String>> {
        let mut count = 0;
        let mut id = None;
        let mut target = None;
        self.elements("xl/workbook.xml", |name, element| {
            if name == "sheet" && count == position {
                id = attribute(element, "id");
            }
            count += usize::from(name == "sheet");
        })?;
        self.elements("xl/_rels/workbook.xml.rels", |_, element| {
            if id.is_some() && attribute(element, "Id") == id {
                target = attribute(element, "Target");
            }
        })?;
        Ok(target.map(|target| target.strip_prefix('/').map_or_else(|| format!("xl/{target}"), str::to_owned)))
    }

    /// Passes the start of each element of a part to `each`, with its local name. A missing part has none.
    fn elements(&mut self, path: &str, mut each: impl FnMut(&str, &BytesStart<'_>)) -> io::Result<()> {
        let Ok(part) = self.zip.by_name(path) else { return Ok(()) };
        let mut reader = quick_xml::Reader::from_reader(BufReader::new(part.take(self.size_bytes_max)));
        // As `calamine` reads it.
        reader.config_mut().check_end_names = false;
        let mut buffer = Vec::new();
        loop {
            match reader.read_event_into(&mut buffer).map_err(io::Error::other)? {
                Event::Start(element) | Event::Empty(element) => each(element.local_name().into_inner(), &element),
                Event::Eof => return Ok(()),
                _ => {}
            }
            buffer.clear();
        }
    }
}

fn attribute(element: &BytesStart<'_>, name: &str) -> Option<String> {
    let mut all = element.attributes().flatten();
    all.find(|one| one.key.local_name().into_inner() == name).map(|one| one.value.into_owned())
}
