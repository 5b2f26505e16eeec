//! PostgreSQL's patterns for times and intervals, such as `YYYY-MM-DD HH24:MI`.

use super::interval::HOUR;

const NO_CALENDAR: &str = "an interval or a time of day has no place in the calendar: write DD, HH24, MI and SS";
const UNSUPPORTED: &str = "a pattern has no TZ, RM, CC, J, BC or Y,YYY here: write OF for the zone, and put text in \
                           double quotes";
const UNREADABLE: &str = "a pattern for reading has YYYY, YY, MM, Mon, Month, DD, DDD, HH24, MI, SS, .MS, .US, and HH12 with \
                          AM: write others as for strftime, such as '%Y-%m-%d %H:%M:%S%.f %z'";
const MONTHS: &str = "January February March April May June July August September October November December";
const DAYS: &str = "Sunday Monday Tuesday Wednesday Thursday Friday Saturday";
/// Each keyword comes before its own prefixes. All are valid in lower case too, and the names also capitalised.
const KEYWORDS: &str = "A.D. A.M. AD AM B.C. BC CC DAY DDD DD DY D FF1 FF2 FF3 FF4 FF5 FF6 FX HH24 HH12 HH IDDD ID IW \
                        IYYY IYY IY I J MI MM MONTH MON MS OF P.M. PM Q RM SSSSS SSSS SS TZH TZM TZ US WW W Y,YYY \
                        YYYY YYY YY Y";
const NAMES: [&str; 4] = ["Day", "Dy", "Month", "Mon"];

/// The parts of a time or of an interval.
#[derive(Clone, Copy)]
pub(super) struct Fields {
    pub(super) year: i64,
    pub(super) month: i64,
    pub(super) day: i64,
    /// The time of day, or all of an interval's time.
    pub(super) micros: i64,
    pub(super) calendar: Option<Calendar>,
}

#[derive(Clone, Copy)]
pub(super) struct Calendar {
    pub(super) day_of_year: i64,
    /// From 1 for Monday.
    pub(super) weekday: i64,
    pub(super) iso_year: i64,
    pub(super) iso_week: i64,
    pub(super) offset_minutes: i64,
}

enum Token<'p> {
    Keyword { word: &'p str, is_compact: bool, ordinal: Option<&'p str> },
    Literal(char),
}

pub(super) fn format(fields: Fields, pattern: &str) -> Result<String, &'static str> {
    let mut result = String::new();
    for token in tokens(pattern) {
        match token {
            Token::Literal(letter) => result.push(letter),
            Token::Keyword { word, is_compact, ordinal } => {
                let keyword = word.to_ascii_uppercase();
                let Some((value, width)) = number(fields, &keyword)? else {
                    result += &in_case_of(word, name(fields, &keyword, is_compact)?);
                    continue;
                };
                let is_fraction = ["MS", "US", "FF"].iter().any(|start| keyword.starts_with(start));
                let is_negative = value < 0 || keyword.starts_with("HH") && fields.micros <= -HOUR;
                let has_room_for_sign = is_negative && !is_fraction && !keyword.starts_with('D');
                let width = if is_compact && !is_fraction { 0 } else { width + usize::from(has_room_for_sign) };
                result += &format!("{value:0width$}");
                result.extend(ordinal.map(|written| in_case_of(written, ordinal_suffix(value).into())));
            }
        }
    }
    Ok(result)
}

/// Translates a pattern for parsing into one of `strftime`.
pub(super) fn to_strftime(pattern: &str) -> Result<String, &'static str> {
    let translate = |token| match token {
        Token::Literal(letter) => Ok(letter.to_string()),
        Token::Keyword { ordinal: Some(_), .. } => Err(UNREADABLE),
        Token::Keyword { word, .. } => Ok(match word.to_ascii_uppercase().as_str() {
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
            _ => return Err(UNREADABLE),
        }
        .to_owned()),
    };
    // Only with its point is `%f` a fraction.
    let translated = tokens(pattern).into_iter().map(translate).collect::<Result<String, _>>()?.replace(".%f", "%.f");
    if translated.contains("%f") { Err(UNREADABLE) } else { Ok(translated) }
}

fn tokens(mut rest: &str) -> Vec<Token<'_>> {
    let mut all = Vec::new();
    while !rest.is_empty() {
        let prefix = take(&mut rest, ["FM", "TM"]);
        if let Some(word) = take_name(&mut rest).or_else(|| take(&mut rest, KEYWORDS.split(' '))) {
            // Names in the locale `C` are only left unpadded by `TM`.
            let is_name = NAMES.iter().any(|name| name.eq_ignore_ascii_case(word));
            let is_compact = prefix.is_some_and(|prefix| is_name || prefix.eq_ignore_ascii_case("FM"));
            all.push(Token::Keyword { word, is_compact, ordinal: take(&mut rest, ["TH"]) });
            continue;
        }
        let mut letters = rest.chars();
        match letters.next() {
            Some('"') => {
                while let Some(letter) = letters.next().filter(|letter| *letter != '"') {
                    all.push(Token::Literal(if letter == '\\' { letters.next().unwrap_or(letter) } else { letter }));
                }
            }
            Some('\\') if letters.as_str().starts_with('"') => all.extend(letters.next().map(Token::Literal)),
            other => all.extend(other.map(Token::Literal)),
        }
        rest = letters.as_str();
    }
    all
}

/// Takes one of the words off the text, in upper or in lower case.
fn take<'p>(text: &mut &'p str, words: impl IntoIterator<Item = &'static str>) -> Option<&'p str> {
    let word = words.into_iter().find(|word| text.starts_with(word) || text.starts_with(&word.to_ascii_lowercase()))?;
    let (taken, rest) = text.split_at(word.len());
    *text = rest;
    Some(taken)
}

fn take_name(text: &mut &str) -> Option<&'static str> {
    let name = NAMES.into_iter().find(|name| text.starts_with(name))?;
    *text = &text[name.len()..];
    Some(name)
}

/// Returns the value and the width of a keyword, unless it stands for a text.
fn number(fields: Fields, keyword: &str) -> Result<Option<(i64, usize)>, &'static str> {
    let Fields { year, month, day, micros, calendar } = fields;
    let calendar = || calendar.ok_or(NO_CALENDAR);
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

fn name(fields: Fields, keyword: &str, is_compact: bool) -> Result<String, &'static str> {
    let calendar = || fields.calendar.ok_or(NO_CALENDAR);
    let nth = |names: &'static str, index: i64| names.split(' ').nth(index as usize).unwrap_or_default();
    let width = if is_compact { 0 } else { "September".len() };
    let half = if fields.micros / HOUR % 24 < 12 { "A" } else { "P" };
    let offset = || calendar().map(|one| (if one.offset_minutes < 0 { '-' } else { '+' }, one.offset_minutes.abs()));
    Ok(match keyword {
        "AM" | "PM" => format!("{half}M"),
        "A.M." | "P.M." => format!("{half}.M."),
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
        _ => return Err(UNSUPPORTED),
    })
}

fn in_case_of(keyword: &str, text: String) -> String {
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
