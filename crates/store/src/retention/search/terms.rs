//! Compares values with a person's fingerprints. Each side is reduced to normal forms, whose keyed hashes are compared.

use machine::control::follow_up::Fingerprints;
use model::entropy::Entropy;
use model::{TableId, Value};
use serde_json::Value as Json;
use std::net::IpAddr;

/// The digits of a telephone or card number. Shorter numbers match only as they are spelled.
const NUMBER_DIGITS: std::ops::RangeInclusive<usize> = 7..=19;
/// The fewest digits that are taken for a telephone number without any prefix.
const BARE_DIGITS_MIN: usize = 9;
/// The size of the shortest value that is found inside a text, and the most words that it may have.
const MENTION_BYTES_MIN: usize = 6;
const MENTION_WORDS_MAX: usize = 32;
/// Each word costs a hash, so a text is read past this many only if a longer value begins with them.
const PREFIX_WORDS: usize = 4;
/// The digits of a [`NormalForm::Tail`]. With fewer, times and amounts would often match.
const TAIL_DIGITS: usize = 8;
/// The country codes of ITU-T E.164 with two digits. 1 and 7 have one, and all others three.
const TWO_DIGIT_CODES: &str = "20 27 30 31 32 33 34 36 39 40 41 43 44 45 46 47 48 49 51 52 53 54 55 56 57 58 60 61 62 63 \
                               64 65 66 81 82 84 86 90 91 92 93 94 95 98";

/// The kinds of normal forms. Erasures store their hashes, so neither the numbers nor the forms may change.
#[derive(Clone, Copy)]
enum NormalForm {
    Text = 0,
    /// The digits of a number, after `+` if it is international.
    Number = 1,
    /// An international number without its country code.
    National = 2,
    Subject = 3,
    Name = 4,
    /// The first words of a long text.
    Prefix = 5,
    /// The words of a name in alphabetical order, without accents and their transcriptions.
    Folded = 6,
    /// The last digits of a telephone number, which stay the same with any prefix.
    Tail = 7,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MatchDegree {
    /// The value is one of the person's.
    Exact,
    /// A longer text contains one, or the value resembles one.
    Mention,
}

pub fn new_fingerprints(entropy: &dyn Entropy) -> Fingerprints {
    let mut person = Fingerprints::default();
    entropy.fill(&mut person.key);
    person
}

fn hash(person: &Fingerprints, form: NormalForm, text: &str) -> u128 {
    let mut key = person.key;
    key[0] ^= form as u8;
    let hash = blake3::keyed_hash(&key, text.as_bytes());
    u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

fn has_form(person: &Fingerprints, form: NormalForm, text: &str) -> bool {
    person.hashes.contains(&hash(person, form, text))
}

/// Returns the hash of exactly this subject of a recording.
pub fn subject_hash(person: &Fingerprints, subject: &str) -> u128 {
    hash(person, NormalForm::Subject, subject)
}

/// Returns the hash of exactly this name or key.
pub fn name_hash(person: &Fingerprints, table: TableId, name: &str) -> u128 {
    hash(person, NormalForm::Name, &format!("{}/{name}", table.get()))
}

/// Adds a value, and a telephone number in all its spellings.
pub fn add_value(person: &mut Fingerprints, value: &str) {
    let mut forms = vec![(NormalForm::Text, normalize_text(value))];
    if let Some((prefix, [_, ..])) = split_words(&value.to_lowercase()).split_at_checked(PREFIX_WORDS) {
        forms.push((NormalForm::Prefix, prefix.concat()));
    }
    if !value.contains(|character: char| character == '@' || is_digit(character)) {
        forms.push((NormalForm::Folded, join_sorted(&split_words(&fold_name(value)))));
    }
    if let Some(number) = normalize_number(value) {
        let is_bare = number.len() >= BARE_DIGITS_MIN && !number.starts_with(['0', '+']);
        let mut spellings = Vec::new();
        let mut national = None;
        if let Some(digits) = number.strip_prefix('+') {
            spellings.push(digits.to_owned());
            national = Some(strip_country_code(digits));
        } else if number.starts_with('0') || is_bare {
            // The country is unknown, so the number matches in any. Italy keeps the zero after its code.
            national = Some(number.strip_prefix('0').unwrap_or(&number));
            forms.extend(
                national.into_iter().chain([&*number]).map(|spelled| (NormalForm::National, spelled.to_owned())),
            );
            spellings.extend(is_bare.then(|| format!("+{number}")));
        }
        let tail = national.and_then(|digits| digits.get(digits.len().checked_sub(TAIL_DIGITS)?..));
        forms.extend(tail.map(|digits| (NormalForm::Tail, digits.to_owned())));
        spellings.extend(national.map(|digits| format!("0{digits}")));
        spellings.extend(national.filter(|digits| digits.len() >= BARE_DIGITS_MIN).map(str::to_owned));
        // A national number can begin like an international prefix, as those of Leeds and Turin do.
        let spellings = spellings.iter().filter_map(|spelling| self::normalize_number(spelling));
        forms.extend(spellings.chain([number.clone()]).map(|spelled| (NormalForm::Number, spelled)));
    }
    let hashes: Vec<u128> = forms.iter().map(|(form, text)| hash(person, *form, text)).collect();
    person.hashes.extend(hashes);
    person.has_values = true;
}

/// Returns a text without case, spaces and punctuation. Addresses and numbers keep theirs, which tells them apart.
fn normalize_text(text: &str) -> String {
    let text = text.trim();
    if let Ok(address) = text.parse::<IpAddr>() {
        return address.to_string();
    }
    if text.contains('@') || !text.contains(char::is_alphabetic) {
        return text.to_lowercase();
    }
    let is_kept = |(offset, character): &(usize, char)| {
        let joins_digits =
            || text[..*offset].ends_with(is_digit) && text[offset + character.len_utf8()..].starts_with(is_digit);
        character.is_alphanumeric() || !character.is_whitespace() && joins_digits()
    };
    text.char_indices().filter(is_kept).flat_map(|(_, character)| character.to_lowercase()).collect()
}

/// Returns a text in which `Müller`, `Mueller` and `MULLER` are the same.
fn fold_name(text: &str) -> String {
    let mut folded = String::with_capacity(text.len());
    for character in model::fold::fold(text).chars() {
        let is_transcribed = match character {
            'e' => folded.ends_with(['a', 'o', 'u']),
            'a' | 's' => folded.ends_with(character),
            _ => false,
        };
        folded.extend((!is_transcribed).then_some(character));
    }
    folded
}

fn join_sorted(words: &[&str]) -> String {
    let mut words = words.to_vec();
    words.sort_unstable();
    words.join(" ")
}

/// Returns whether a text is a name of the person in another order or spelling, or has a short one inside.
fn resembles_name(person: &Fingerprints, text: &str) -> bool {
    let text = fold_name(text);
    let mut words = split_words(&text);
    let is_name = |words: &[&str], bytes_min: usize| {
        words.iter().map(|word| word.len()).sum::<usize>() >= bytes_min
            && !words.iter().any(|word| word.contains(is_digit))
            && has_form(person, NormalForm::Folded, &join_sorted(words))
    };
    let has_name = |words: &[&str]| {
        is_name(words, 1)
            || (1..=PREFIX_WORDS).any(|count| words.windows(count).any(|window| is_name(window, MENTION_BYTES_MIN)))
    };
    let is_found = has_name(&words);
    let count = words.len();
    // A middle initial may be there or not.
    words.retain(|word| word.len() > 1);
    is_found || words.len() < count && has_name(&words)
}

/// Returns whether a text is a mail address of the person with a tag, such as `ann+shop@example.com`.
fn resembles_address(person: &Fingerprints, text: &str) -> bool {
    let untagged = text.split_once('+').and_then(|(name, rest)| Some(format!("{name}@{}", rest.split_once('@')?.1)));
    untagged.is_some_and(|address| has_form(person, NormalForm::Text, &normalize_text(&address)))
}

/// Returns whether a text has a telephone number of the person with digits around it, as exchanges add them for an
/// outside line, a carrier or an extension.
fn resembles_number(person: &Fingerprints, text: &str) -> bool {
    text.split(|character| !is_phone_char(character)).filter(|run| run.len() > TAIL_DIGITS).any(|run| {
        let digits: String = run.matches(is_digit).collect();
        let mut ends = TAIL_DIGITS..=digits.len();
        if run.trim_start_matches([' ', '(']).starts_with('+') {
            // The country is stated, so only an extension can follow.
            return ends.take(*NUMBER_DIGITS.end()).any(|end| has_number(person, &format!("+{}", &digits[..end])));
        }
        let is_amount =
            run.starts_with('-') && run.len() == text.len() || text.contains('.') && text.parse::<f64>().is_ok();
        !is_amount && ends.any(|end| has_form(person, NormalForm::Tail, &digits[end - TAIL_DIGITS..end]))
    })
}

const fn is_digit(character: char) -> bool {
    character.is_ascii_digit()
}

fn is_phone_char(character: char) -> bool {
    is_digit(character) || character.is_whitespace() || "+()./-\u{2011}\u{2013}".contains(character)
}

/// Returns the digits of a text that is spelled like a telephone number.
fn normalize_number(text: &str) -> Option<String> {
    let text = text.trim();
    let is_amount = || text.starts_with('-') || text.matches('.').count() == 1 && !text.starts_with(['+', '0']);
    if !text.chars().all(is_phone_char) || is_amount() || text.parse::<IpAddr>().is_ok() {
        return None;
    }
    let has_plus = text.trim_start_matches('(').starts_with('+');
    let text = if text.starts_with("(0)") { text.to_owned() } else { text.replace("(0)", "") };
    let digits: String = text.matches(is_digit).collect();
    let international =
        if has_plus { Some(&*digits) } else { digits.strip_prefix("00").or(digits.strip_prefix("011")) };
    NUMBER_DIGITS
        .contains(&digits.len())
        .then(|| international.map_or_else(|| digits.clone(), |rest| format!("+{rest}")))
}

fn strip_country_code(digits: &str) -> &str {
    let has_two_digit_code = TWO_DIGIT_CODES.split(' ').any(|code| digits.starts_with(code));
    &digits[if digits.starts_with(['1', '7']) { 1 } else { 3 - usize::from(has_two_digit_code) }..]
}

fn has_number(person: &Fingerprints, text: &str) -> bool {
    normalize_number(text).is_some_and(|number| {
        has_form(person, NormalForm::Number, &number)
            || number
                .strip_prefix('+')
                .is_some_and(|digits| has_form(person, NormalForm::National, strip_country_code(digits)))
    })
}

/// Returns whether a telephone number of the person is inside a text.
fn contains_number(person: &Fingerprints, text: &str) -> bool {
    let starts = text.match_indices(|character| is_digit(character) || character == '+').filter(|(offset, first)| {
        *first == "+" || !text[..*offset].ends_with(|previous: char| previous.is_alphanumeric() || previous == '+')
    });
    starts.into_iter().any(|(offset, first)| {
        // A group of digits in the middle of a longer number does not start a number of its own.
        let is_first =
            matches!(first, "+" | "0") || !text[..offset].trim_end_matches([' ', '-', '(', ')']).ends_with(is_digit);
        let is_part = |character: char| if is_first { is_phone_char(character) } else { is_digit(character) };
        let run = text[offset..]
            .char_indices()
            .take(2 * NUMBER_DIGITS.end())
            .take_while(|(_, character)| is_part(*character));
        let mut ends = run.filter(|(_, character)| is_digit(*character)).map(|(last, _)| offset + last + 1);
        ends.any(|end| !text[end..].starts_with(char::is_alphanumeric) && has_number(person, &text[offset..end]))
    })
}

/// Returns whether a mail or IP address of the person is inside a text, or before the extension of a file.
fn contains_address(person: &Fingerprints, text: &str) -> bool {
    let words = text.split(|character: char| !character.is_alphanumeric() && !"@._+-%".contains(character));
    let words = words.chain(text.split([' ', '[', ']', '=', ','])).map(|word| word.trim_matches(['.', '-']));
    let stem = |word| [".wav", ".mp3", ".ogg", ".opus"].into_iter().find_map(|end| str::strip_suffix(word, end));
    let mut addresses = words.map(|word| stem(word).unwrap_or(word));
    addresses.any(|word| {
        (word.contains('@') || word.parse::<IpAddr>().is_ok())
            && has_form(person, NormalForm::Text, &normalize_text(word))
    })
}

fn split_words(text: &str) -> Vec<&str> {
    text.split(|character: char| !character.is_alphanumeric()).filter(|word| !word.is_empty()).collect()
}

fn contains_words(person: &Fingerprints, text: &str) -> bool {
    let text = text.to_lowercase();
    let words = split_words(&text);
    let mut joined = String::new();
    for first in 0..words.len() {
        joined.clear();
        for (count, word) in words[first..].iter().take(MENTION_WORDS_MAX).enumerate() {
            if count == PREFIX_WORDS && !has_form(person, NormalForm::Prefix, &joined) {
                break;
            }
            // The time 12:34:56 does not mention the customer 123456.
            let is_split_number = !joined.is_empty() && joined.chars().chain(word.chars()).all(is_digit);
            joined.push_str(word);
            if joined.len() >= MENTION_BYTES_MIN && !is_split_number && has_form(person, NormalForm::Text, &joined) {
                return true;
            }
        }
    }
    false
}

/// Returns whether a text is one of the person's values, and nothing else.
pub fn is_person_value(person: &Fingerprints, text: &str) -> bool {
    person.has_values && (has_form(person, NormalForm::Text, &normalize_text(text)) || has_number(person, text))
}

pub fn match_text(person: &Fingerprints, text: &str) -> Option<MatchDegree> {
    if !person.has_values {
        return None;
    }
    if is_person_value(person, text) {
        return Some(MatchDegree::Exact);
    }
    let resembles_words = if text.contains('@') { resembles_address } else { resembles_name };
    let resembles = || resembles_number(person, text) || resembles_words(person, text);
    match_inside_text(person, text).or_else(|| resembles().then_some(MatchDegree::Mention))
}

fn match_inside_text(person: &Fingerprints, text: &str) -> Option<MatchDegree> {
    if text.len() <= MENTION_BYTES_MIN || text.parse::<f64>().is_ok() || normalize_number(text).is_some() {
        return None;
    }
    // URIs escape the characters that make an address.
    let unescaped = text.contains('%').then(|| text.replace("%40", "@").replace("%2B", "+").replace("%2b", "+"));
    let text = unescaped.as_deref().unwrap_or(text);
    if contains_number(person, text) || contains_address(person, text) {
        // A path, a URI or `Name <address>` stands for the address in it.
        let is_address = !text.contains(char::is_whitespace) || text.ends_with('>');
        return Some(if is_address { MatchDegree::Exact } else { MatchDegree::Mention });
    }
    contains_words(person, text).then_some(MatchDegree::Mention)
}

/// Returns whether a line of a log or a document in JSON has one of the values.
pub fn document_matches(person: &Fingerprints, bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes)
        .replace("\\n", " ")
        .split(['"', '\\'])
        .any(|piece| match_text(person, piece).is_some())
}

/// Fractions, times and flags identify nobody, whatever their digits.
pub fn match_value(person: &Fingerprints, value: &Value) -> Option<MatchDegree> {
    match value {
        Value::Text(text) => match_text(person, text),
        Value::Bytes(bytes) => match_text(person, str::from_utf8(bytes).ok()?),
        Value::Int(_) | Value::List(_) | Value::Map(_) => match_json(person, &value.to_json()),
        Value::Float(number) => match_integer(person, &number.to_string()),
        Value::Decimal(number) => match_integer(person, &number.to_string()),
        Value::Null | Value::Bool(_) | Value::Time(_) | Value::Date(_) => None,
    }
}

fn match_integer(person: &Fingerprints, number: &str) -> Option<MatchDegree> {
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    (fraction.bytes().all(|digit| digit == b'0') && is_person_value(person, integer)).then_some(MatchDegree::Exact)
}

fn match_json(person: &Fingerprints, json: &Json) -> Option<MatchDegree> {
    match json {
        Json::String(text) => match_text(person, text),
        Json::Number(number) if !number.is_f64() => match_text(person, &number.to_string()),
        Json::Array(items) => items.iter().filter_map(|item| match_json(person, item)).min(),
        Json::Object(members) => members
            .iter()
            .flat_map(|(name, value)| [match_text(person, name), match_json(person, value)])
            .flatten()
            .min(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_degree(value: &str, expected: Option<MatchDegree>, texts: &str) {
        let mut person = Fingerprints::default();
        add_value(&mut person, value);
        for text in texts.split('|') {
            assert_eq!(match_text(&person, text), expected, "{value} in {text}");
        }
    }

    #[test]
    fn person_search_tolerates_middle_initial_and_email_tag() {
        assert_degree("Änne Müller", Some(MatchDegree::Mention), "Änne B. Müller|Mueller, Aenne B");
        assert_degree("ann@example.com", Some(MatchDegree::Mention), "Ann+shop@example.com");
        assert_degree("ann@example.com", None, "bob+ann@example.org");
    }

    #[test]
    fn person_search_matches_phone_number_in_common_formats() {
        let swiss = "+41445550102|0041 44 555 01 02|011 41 44 555 0102|+41 (0)44 555-01-02|044/555 01 02|044.555.01.02";
        for value in swiss.split('|') {
            assert_degree(value, Some(MatchDegree::Exact), swiss);
            assert_degree(
                value,
                Some(MatchDegree::Exact),
                "sip:+41445550102@pbx|Ann <0445550102>|2027/01/0445550102-7.wav",
            );
            assert_degree(value, Some(MatchDegree::Mention), "call 044 555 01 02 back|at 9 +41 44 555 01 02, twice");
            assert_degree(value, Some(MatchDegree::Mention), "+41 44 555 01 021|a0445550102f|+41445550102/2027-01-04");
            assert_degree(
                value,
                Some(MatchDegree::Mention),
                "00445550102|90445550102|10103 044 555 01 02|Local/90445550102@out",
            );
            assert_degree(value, None, "+41 44 555 01 03|4455501.02|-445550102|90445550103");
        }
        assert_degree("+41445550102", None, "+49 44 555 01 02|call +49 44 555 01 02 back");
        assert_degree("+1 415 555 0102", Some(MatchDegree::Exact), "(415) 555-0102|1-415-555-0102|415.555.0102");
        assert_degree("+44 113 496 0102", Some(MatchDegree::Exact), "0113 496 0102|441134960102");
        assert_degree("02 1234 5678", Some(MatchDegree::Exact), "+39 02 1234 5678");
    }

    #[test]
    fn person_search_respects_punctuation_in_addresses_and_numbers() {
        assert_degree("4711", None, "47.11|47-11|47 11|-4711|order 4711");
        assert_degree("10.1.22.33", None, "10.12.2.33|10.1.22.331");
        assert_degree(
            "Ann.Lee@example.com",
            Some(MatchDegree::Exact),
            " ann.lee@EXAMPLE.com|Ann <ann.lee@example.com>",
        );
        assert_degree("ann.lee@example.com", None, "annlee@example.com|jo.ann.lee@example.com|ann.lee@example.com.au");
        assert_degree("ann@example.com", Some(MatchDegree::Exact), "https://x.example/?m=ann%40example.com");
        assert_degree("CH93 0076 2011", Some(MatchDegree::Exact), "ch9300762011");
        assert_degree("Ann O'Lee", Some(MatchDegree::Mention), "asked for ann o'lee, who was out");
    }

    #[test]
    fn person_search_finds_long_name_inside_text() {
        let name = "María del Carmen García López";
        assert_degree(name, Some(MatchDegree::Mention), "asked for MARÍA DEL CARMEN GARCÍA-LÓPEZ, who was out");
        assert_degree(name, None, "asked for María del Carmen García Ruiz|asked for María del Carmen García");
        assert_degree(
            "CH93 0076 2011 6238 5295 7",
            Some(MatchDegree::Mention),
            "refund to ch93 0076 2011 6238 5295 7 today",
        );
    }

    #[test]
    fn person_search_finds_reordered_and_transliterated_names() {
        let variants =
            "Müller, Änne|ANNE MULLER|Aenne Mueller|MUELLER Anne|A\u{308}nne Mu\u{308}ller|for Mueller, Aenne: call";
        assert_degree("Änne Müller", Some(MatchDegree::Mention), variants);
        assert_degree("Änne Müller", None, "Anna Müller|Müller|Änne Miller");
        assert_degree("Søren Weiß", Some(MatchDegree::Mention), "Soeren Weiss|WEISS SOREN");
        assert_degree("Lukasz Haakon", Some(MatchDegree::Mention), "Łukasz Håkon");
    }

    #[test]
    fn person_search_never_matches_fractions_or_timestamps() {
        let mut person = Fingerprints::default();
        add_value(&mut person, "4711");
        let values = [
            Value::Int(4711),
            Value::List("[4711]".into()),
            Value::Float(4711.0),
            Value::Float(4711.5),
            Value::Time(4711),
        ];
        assert_eq!(values.map(|value| match_value(&person, &value).is_some()), [true, true, true, false, false]);
    }

    proptest::proptest! {
        #[test]
        fn data_subject_search_always_finds_exact_value(value in "[0-9+() .@é\u{2013}a-c-]{1,24}", other in "[0-9+() .@é\u{2013}a-]{0,60}") {
            let mut person = Fingerprints::default();
            add_value(&mut person, &value);
            assert_eq!(match_text(&person, &value), Some(MatchDegree::Exact));
            assert!(document_matches(&person, format!("{other}\"{value}\"").as_bytes()));
        }
    }
}
