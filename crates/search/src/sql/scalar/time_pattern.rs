//! PostgreSQL's patterns for times and intervals, such as `YYYY-MM-DD HH24:MI`.

use super::interval::HOUR_US;

const NEEDS_CALENDAR: &str = "an interval or a time of day has no place in the calendar: write DD, HH24, MI and SS";
const UNSUPPORTED_PATTERN: &str = "a pattern has no TZ, RM, CC, J, BC or Y,YYY here: write OF for the zone, and put text in \
                           double quotes";
const UNSUPPORTED_FOR_PARSING: &str = "a pattern for reading has YYYY, YY, MM, Mon, Month, DD, DDD, HH24, MI, SS, .MS, .US, and HH12 with \
                          AM: write others as for strftime, such as '%Y-%m-%d %H:%M:%S%.f %z'";
const MONTHS: &str = "January February March April May June July August September October November December";
const DAYS: &str = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";
/// Each keyword comes before its own prefixes. All are valid in lower case too, and the names also capitalised.
const KEYWORDS: &str = "A.D. A.M. AD AM B.C. BC CC DAY DDD DD DY D FF1 FF2 FF3 FF4 FF5 FF6 FX HH24 HH12 HH IDDD ID IW \
                        IYYY IYY IY I J MI MM MONTH MON MS OF P.M. PM Q RM SSSSS SSSS SS TZH TZM TZ US WW W Y,YYY \
                        YYYY YYY YY Y";
const NAME_KEYWORDS: [&str; 4] = ["Day", "Dy", "Month", "Mon"];

/// The parts of a time or of an interval.
#[derive(Clone, Copy)]
pub(super) struct TimeFields {
    pub(super) year: i64,
    pub(super) month: i64,
    pub(super) day: i64,
    /// The time of day, or all of an interval's time.
    pub(super) micros: i64,
    pub(super) calendar: Option<CalendarFields>,
}

#[derive(Clone, Copy)]
pub(super) struct CalendarFields {
    pub(super) day_of_year: i64,
    /// From 1 for Monday.
    pub(super) weekday: i64,
    pub(super) iso_year: i64,
    pub(super) iso_week: i64,
    pub(super) offset_minutes: i64,
}

enum PatternToken<'p> {
    Keyword { word: &'p str, is_compact: bool, ordinal: Option<&'p str> },
    Literal(char),
}

pub(super) fn format(fields: TimeFields, pattern: &str) -> Result<String, &'static str> {
    let mut result = String::new();
    for token in tokenize(pattern) {
        match token {
            PatternToken::Literal(character) => result.push(character),
            PatternToken::Keyword { word, is_compact, ordinal } => {
                let keyword = word.to_ascii_uppercase();
                let Some((value, width)) = numeric_field(fields, &keyword)? else {
                    result += &apply_keyword_case(word, text_field(fields, &keyword, is_compact)?);
                    continue;
                };
                let is_fraction = ["MS", "US", "FF"].iter().any(|start| keyword.starts_with(start));
                let is_negative = value < 0 || keyword.starts_with("HH") && fields.micros <= -HOUR_US;
                let has_room_for_sign = is_negative && !is_fraction && !keyword.starts_with('D');
                let width = if is_compact && !is_fraction { 0 } else { width + usize::from(has_room_for_sign) };
                result += &format!("{value:0width$}");
                result.extend(ordinal.map(|suffix| apply_keyword_case(suffix, ordinal_suffix(value).into())));
            }
        }
    }
    Ok(result)
}

/// Translates a pattern for parsing into one of `strftime`.
pub(super) fn to_strftime(pattern: &str) -> Result<String, &'static str> {
    let translate = |token| match token {
        PatternToken::Literal(character) => Ok(character.to_string()),
        PatternToken::Keyword { ordinal: Some(_), .. } => Err(UNSUPPORTED_FOR_PARSING),
        PatternToken::Keyword { word, .. } => Ok(match word.to_ascii_uppercase().as_str() {
            "YYYY" => "%Y",
            "YY" => "%y",
            "MM" => "%m",
            "MON" => "%b",
            "MONTH" => "%B",
            "DD" => "%d",
            "DDD" => "%j",
            "HH24" => "%H",
            "HH12" | "HH"
                if pattern.to_ascii_uppercase().contains("AM") || pattern.to_ascii_uppercase().contains("PM") =>
            {
                "%I"
            }
            "MI" => "%M",
            "SS" => "%S",
            "MS" | "US" => "%f",
            "AM" | "PM" => "%p",
            _ => return Err(UNSUPPORTED_FOR_PARSING),
        }
        .to_owned()),
    };
    // Only with its point is `%f` a fraction.
    let translated = tokenize(pattern).into_iter().map(translate).collect::<Result<String, _>>()?.replace(".%f", "%.f");
    if translated.contains("%f") { Err(UNSUPPORTED_FOR_PARSING) } else { Ok(translated) }
}

fn tokenize(mut rest: &str) -> Vec<PatternToken<'_>> {
    let mut tokens = Vec::new();
    while !rest.is_empty() {
        let prefix = take_keyword(&mut rest, ["FM", "TM"]);
        if let Some(word) = take_name_keyword(&mut rest).or_else(|| take_keyword(&mut rest, KEYWORDS.split(' '))) {
            // Names in the locale `C` are only left unpadded by `TM`.
            let is_name = NAME_KEYWORDS.iter().any(|name| name.eq_ignore_ascii_case(word));
            let is_compact = prefix.is_some_and(|prefix| is_name || prefix.eq_ignore_ascii_case("FM"));
            tokens.push(PatternToken::Keyword { word, is_compact, ordinal: take_keyword(&mut rest, ["TH"]) });
            continue;
        }
        let mut chars = rest.chars();
        match chars.next() {
            Some('"') => {
                while let Some(character) = chars.next().filter(|character| *character != '"') {
                    tokens.push(PatternToken::Literal(if character == '\\' {
                        chars.next().unwrap_or(character)
                    } else {
                        character
                    }));
                }
            }
            Some('\\') if chars.as_str().starts_with('"') => tokens.extend(chars.next().map(PatternToken::Literal)),
            other => tokens.extend(other.map(PatternToken::Literal)),
        }
        rest = chars.as_str();
    }
    tokens
}

/// Takes one of the words off the text, in upper or in lower case.
fn take_keyword<'p>(text: &mut &'p str, words: impl IntoIterator<Item = &'static str>) -> Option<&'p str> {
    let word = words.into_iter().find(|word| text.starts_with(word) || text.starts_with(&word.to_ascii_lowercase()))?;
    let (taken, rest) = text.split_at(word.len());
    *text = rest;
    Some(taken)
}

fn take_name_keyword(text: &mut &str) -> Option<&'static str> {
    let name = NAME_KEYWORDS.into_iter().find(|name| text.starts_with(name))?;
    *text = &text[name.len()..];
    Some(name)
}

/// Returns the value and the width of a keyword, unless it stands for a text.
fn numeric_field(fields: TimeFields, keyword: &str) -> Result<Option<(i64, usize)>, &'static str> {
    let TimeFields { year, month, day, micros, calendar } = fields;
    let calendar = || calendar.ok_or(NEEDS_CALENDAR);
    let seconds = micros / 1_000_000;
    let last_digits = |value: i64| (value % 10_i64.pow(keyword.len() as u32), keyword.len());
    let fraction = |digits: usize| (micros % 1_000_000 / 10_i64.pow(6 - digits as u32), digits);
    Ok(Some(match keyword {
        "HH24" => (seconds / 3_600, 2),
        "HH12" | "HH" => (Some(seconds / 3_600 % 12).filter(|hour| *hour != 0).unwrap_or(12), 2),
        "MI" => (seconds / 60 % 60, 2),
        "SS" => (seconds % 60, 2),
        "SSSS" | "SSSSS" => (seconds, 0),
        "MS" => fraction(3),
        "US" => fraction(6),
        "FF1" | "FF2" | "FF3" | "FF4" | "FF5" | "FF6" => fraction(usize::from(keyword.as_bytes()[2] - b'0')),
        "YYYY" => (year, 4),
        "YYY" | "YY" | "Y" => last_digits(year),
        "MM" => (month, 2),
        "DD" => (day, 2),
        "DDD" => (calendar()?.day_of_year, 3),
        "D" => (calendar()?.weekday % 7 + 1, 1),
        "ID" => (calendar()?.weekday, 1),
        "IDDD" => ((calendar()?.iso_week - 1) * 7 + calendar()?.weekday, 3),
        "IW" => (calendar()?.iso_week, 2),
        "IYYY" => (calendar()?.iso_year, 4),
        "IYY" | "IY" | "I" => last_digits(calendar()?.iso_year),
        "WW" => ((calendar()?.day_of_year - 1) / 7 + 1, 2),
        "W" => calendar().map(|_| ((day - 1) / 7 + 1, 1))?,
        "Q" => calendar().map(|_| ((month - 1) / 3 + 1, 1))?,
        _ => return Ok(None),
    }))
}

fn text_field(fields: TimeFields, keyword: &str, is_compact: bool) -> Result<String, &'static str> {
    let calendar = || fields.calendar.ok_or(NEEDS_CALENDAR);
    let nth = |names: &'static str, index: i64| names.split(' ').nth(index as usize).unwrap_or_default();
    let width = if is_compact { 0 } else { "September".len() };
    let meridiem = if fields.micros / HOUR_US % 24 < 12 { "A" } else { "P" };
    let offset = || {
        calendar().map(|calendar| (if calendar.offset_minutes < 0 { '-' } else { '+' }, calendar.offset_minutes.abs()))
    };
    Ok(match keyword {
        "AM" | "PM" => format!("{meridiem}M"),
        "A.M." | "P.M." => format!("{meridiem}.M."),
        "MONTH" => calendar().map(|_| format!("{:width$}", nth(MONTHS, fields.month - 1)))?,
        "MON" => calendar().map(|_| format!("{:.3}", nth(MONTHS, fields.month - 1)))?,
        "DAY" => format!("{:width$}", nth(DAYS, calendar()?.weekday % 7)),
        "DY" => format!("{:.3}", nth(DAYS, calendar()?.weekday % 7)),
        "TZH" => offset().map(|(sign, minutes)| format!("{sign}{:02}", minutes / 60))?,
        "TZM" => offset().map(|(_, minutes)| format!("{:02}", minutes % 60))?,
        "OF" => {
            let (sign, minutes) = offset()?;
            let width = if is_compact { 0 } else { 2 };
            format!("{sign}{:0width$}:{:02}", minutes / 60, minutes % 60).replace(":00", "")
        }
        "FX" => String::new(),
        _ => return Err(UNSUPPORTED_PATTERN),
    })
}

fn apply_keyword_case(keyword: &str, text: String) -> String {
    match (keyword.contains(char::is_uppercase), keyword.contains(char::is_lowercase)) {
        (true, true) => text,
        (true, false) => text.to_uppercase(),
        (false, _) => text.to_lowercase(),
    }
}

fn ordinal_suffix(number: i64) -> &'static str {
    match (number.abs() / 10 % 10, number.abs() % 10) {
        (1, _) | (_, 0 | 4..) => "th",
        (_, 1) => "st",
        (_, 2) => "nd",
        _ => "rd",
    }
}
