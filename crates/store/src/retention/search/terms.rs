//! Compares values with a person's fingerprints. Each side is reduced to normal forms, whose keyed hashes are compared.

use machine::control::follow_up::Fingerprints;
use model::entropy::Entropy;
use model::{TableId, Value};
use serde_json::Value as Json;
use std::net::IpAddr;

/// The digits of a telephone or card number. Shorter numbers match only as they are spelled.
const DIGITS: std::ops::RangeInclusive<usize> = 7..=19;
/// The fewest digits that are taken for a telephone number without any prefix.
const BARE_DIGITS_MIN: usize = 9;
/// The size of the shortest value that is found inside a text, and the most words that it may have.
const MENTION_BYTES_MIN: usize = 6;
const MENTION_WORDS_MAX: usize = 32;
/// Each word costs a hash, so a text is read past this many only if a longer value begins with them.
const BEGINNING_WORDS: usize = 4;
/// The digits of a [`Form::Tail`]. With fewer, times and amounts would often match.
const TAIL_DIGITS: usize = 8;
/// The country codes of ITU-T E.164 with two digits. 1 and 7 have one, and all others three.
const TWO_DIGIT_CODES: &str = "20 27 30 31 32 33 34 36 39 40 41 43 44 45 46 47 48 49 51 52 53 54 55 56 57 58 60 61 62 63 \
                               64 65 66 81 82 84 86 90 91 92 93 94 95 98";

/// The kinds of normal forms. Erasures store their hashes, so neither the numbers nor the forms may change.
#[derive(Clone, Copy)]
enum Form {
    Text = 0,
    /// The digits of a number, after `+` if it is international.
    Number = 1,
    /// An international number without its country code.
    National = 2,
    Subject = 3,
    Name = 4,
    /// The first words of a long text.
    Beginning = 5,
    /// The words of a name in alphabetical order, without accents and their transcriptions.
    Folded = 6,
    /// The last digits of a telephone number, which stay the same with any prefix.
    Tail = 7,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Degree {
    /// The value is one of the person's.
    Whole,
    /// A longer text contains one, or the value resembles one.
    Mention,
}

pub fn generate(entropy: &dyn Entropy) -> Fingerprints {
    let mut person = Fingerprints::default();
    entropy.fill(&mut person.key);
    person
}

fn hash(person: &Fingerprints, form: Form, text: &str) -> u128 {
    let mut key = person.key;
    key[0] ^= form as u8;
    let hash = blake3::keyed_hash(&key, text.as_bytes());
    u128::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

fn has(person: &Fingerprints, form: Form, text: &str) -> bool {
    person.hashes.contains(&hash(person, form, text))
}

/// Returns the hash of exactly this subject of a recording.
pub fn subject(person: &Fingerprints, subject: &str) -> u128 {
    hash(person, Form::Subject, subject)
}

/// Returns the hash of exactly this name or key.
pub fn name(person: &Fingerprints, table: TableId, name: &str) -> u128 {
    hash(person, Form::Name, &format!("{}/{name}", table.get()))
}

/// Adds a value, and a telephone number in all its spellings.
pub fn add(person: &mut Fingerprints, value: &str) {
    let mut forms = vec![(Form::Text, plain(value))];
    if let Some((beginning, [_, ..])) = words(&value.to_lowercase()).split_at_checked(BEGINNING_WORDS) {
        forms.push((Form::Beginning, beginning.concat()));
    }
    if !value.contains(|letter: char| letter == '@' || is_digit(letter)) {
        forms.push((Form::Folded, sorted(&words(&folded(value)))));
    }
    if let Some(number) = number(value) {
        let is_bare = number.len() >= BARE_DIGITS_MIN && !number.starts_with(['0', '+']);
        let mut others = Vec::new();
        let mut national = None;
        if let Some(digits) = number.strip_prefix('+') {
            others.push(digits.to_owned());
            national = Some(without_country(digits));
        } else if number.starts_with('0') || is_bare {
            // The country is unknown, so the number matches in any. Italy keeps the zero after its code.
            national = Some(number.strip_prefix('0').unwrap_or(&number));
            forms.extend(national.into_iter().chain([&*number]).map(|one| (Form::National, one.to_owned())));
            others.extend(is_bare.then(|| format!("+{number}")));
        }
        let tail = national.and_then(|digits| digits.get(digits.len().checked_sub(TAIL_DIGITS)?..));
        forms.extend(tail.map(|digits| (Form::Tail, digits.to_owned())));
        others.extend(national.map(|digits| format!("0{digits}")));
        others.extend(national.filter(|digits| digits.len() >= BARE_DIGITS_MIN).map(str::to_owned));
        // A national number can begin like an international prefix, as those of Leeds and Turin do.
        let others = others.iter().filter_map(|other| self::number(other));
        forms.extend(others.chain([number.clone()]).map(|one| (Form::Number, one)));
    }
    let hashes: Vec<u128> = forms.iter().map(|(form, text)| hash(person, *form, text)).collect();
    person.hashes.extend(hashes);
    person.has_values = true;
}

/// Returns a text without case, spaces and punctuation. Addresses and numbers keep theirs, which tells them apart.
fn plain(text: &str) -> String {
    let text = text.trim();
    if let Ok(address) = text.parse::<IpAddr>() {
        return address.to_string();
    }
    if text.contains('@') || !text.contains(char::is_alphabetic) {
        return text.to_lowercase();
    }
    let is_kept = |(at, letter): &(usize, char)| {
        let joins_digits = || text[..*at].ends_with(is_digit) && text[at + letter.len_utf8()..].starts_with(is_digit);
        letter.is_alphanumeric() || !letter.is_whitespace() && joins_digits()
    };
    text.char_indices().filter(is_kept).flat_map(|(_, letter)| letter.to_lowercase()).collect()
}

/// Returns a text in which `Müller`, `Mueller` and `MULLER` are the same.
fn folded(text: &str) -> String {
    let mut all = String::with_capacity(text.len());
    for letter in model::fold::fold(text).chars() {
        let is_transcribed = match letter {
            'e' => all.ends_with(['a', 'o', 'u']),
            'a' | 's' => all.ends_with(letter),
            _ => false,
        };
        all.extend((!is_transcribed).then_some(letter));
    }
    all
}

fn sorted(words: &[&str]) -> String {
    let mut words = words.to_vec();
    words.sort_unstable();
    words.join(" ")
}

/// Returns whether a text is a name of the person in another order or spelling, or has a short one inside.
fn resembles_name(person: &Fingerprints, text: &str) -> bool {
    let text = folded(text);
    let mut words = words(&text);
    let is_name = |words: &[&str], bytes_min: usize| {
        words.iter().map(|word| word.len()).sum::<usize>() >= bytes_min
            && !words.iter().any(|word| word.contains(is_digit))
            && has(person, Form::Folded, &sorted(words))
    };
    let has_name = |words: &[&str]| {
        is_name(words, 1)
            || (1..=BEGINNING_WORDS).any(|count| words.windows(count).any(|some| is_name(some, MENTION_BYTES_MIN)))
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
    untagged.is_some_and(|address| has(person, Form::Text, &plain(&address)))
}

/// Returns whether a text has a telephone number of the person with digits around it, as exchanges add them for an
/// outside line, a carrier or an extension.
fn resembles_number(person: &Fingerprints, text: &str) -> bool {
    text.split(|letter| !is_of_number(letter)).filter(|run| run.len() > TAIL_DIGITS).any(|run| {
        let digits: String = run.matches(is_digit).collect();
        let mut ends = TAIL_DIGITS..=digits.len();
        if run.trim_start_matches([' ', '(']).starts_with('+') {
            // The country is stated, so only an extension can follow.
            return ends.take(*DIGITS.end()).any(|end| has_number(person, &format!("+{}", &digits[..end])));
        }
        let is_amount =
            run.starts_with('-') && run.len() == text.len() || text.contains('.') && text.parse::<f64>().is_ok();
        !is_amount && ends.any(|end| has(person, Form::Tail, &digits[end - TAIL_DIGITS..end]))
    })
}

const fn is_digit(letter: char) -> bool {
    letter.is_ascii_digit()
}

fn is_of_number(letter: char) -> bool {
    is_digit(letter) || letter.is_whitespace() || "+()./-\u{2011}\u{2013}".contains(letter)
}

/// Returns the digits of a text that is spelled like a telephone number.
fn number(text: &str) -> Option<String> {
    let text = text.trim();
    let is_amount = || text.starts_with('-') || text.matches('.').count() == 1 && !text.starts_with(['+', '0']);
    if !text.chars().all(is_of_number) || is_amount() || text.parse::<IpAddr>().is_ok() {
        return None;
    }
    let has_plus = text.trim_start_matches('(').starts_with('+');
    let text = if text.starts_with("(0)") { text.to_owned() } else { text.replace("(0)", "") };
    let digits: String = text.matches(is_digit).collect();
    let international =
        if has_plus { Some(&*digits) } else { digits.strip_prefix("00").or(digits.strip_prefix("011")) };
    DIGITS.contains(&digits.len()).then(|| international.map_or_else(|| digits.clone(), |rest| format!("+{rest}")))
}

fn without_country(digits: &str) -> &str {
    let has_two = TWO_DIGIT_CODES.split(' ').any(|code| digits.starts_with(code));
    &digits[if digits.starts_with(['1', '7']) { 1 } else { 3 - usize::from(has_two) }..]
}

fn has_number(person: &Fingerprints, text: &str) -> bool {
    number(text).is_some_and(|number| {
        has(person, Form::Number, &number)
            || number.strip_prefix('+').is_some_and(|digits| has(person, Form::National, without_country(digits)))
    })
}

/// Returns whether a telephone number of the person is inside a text.
fn contains_number(person: &Fingerprints, text: &str) -> bool {
    let starts = text.match_indices(|letter| is_digit(letter) || letter == '+').filter(|(at, first)| {
        *first == "+" || !text[..*at].ends_with(|before: char| before.is_alphanumeric() || before == '+')
    });
    starts.into_iter().any(|(at, first)| {
        // A group of digits in the middle of a longer number does not start a number of its own.
        let is_first =
            matches!(first, "+" | "0") || !text[..at].trim_end_matches([' ', '-', '(', ')']).ends_with(is_digit);
        let is_part = |letter: char| if is_first { is_of_number(letter) } else { is_digit(letter) };
        let run = text[at..].char_indices().take(2 * DIGITS.end()).take_while(|(_, letter)| is_part(*letter));
        let mut ends = run.filter(|(_, letter)| is_digit(*letter)).map(|(last, _)| at + last + 1);
        ends.any(|end| !text[end..].starts_with(char::is_alphanumeric) && has_number(person, &text[at..end]))
    })
}

/// Returns whether a mail or IP address of the person is inside a text, or before the extension of a file.
fn contains_address(person: &Fingerprints, text: &str) -> bool {
    let words = text.split(|letter: char| !letter.is_alphanumeric() && !"@._+-%".contains(letter));
    let words = words.chain(text.split([' ', '[', ']', '=', ','])).map(|word| word.trim_matches(['.', '-']));
    let stem = |word| [".wav", ".mp3", ".ogg", ".opus"].into_iter().find_map(|end| str::strip_suffix(word, end));
    let mut addresses = words.map(|word| stem(word).unwrap_or(word));
    addresses
        .any(|word| (word.contains('@') || word.parse::<IpAddr>().is_ok()) && has(person, Form::Text, &plain(word)))
}

fn words(text: &str) -> Vec<&str> {
    text.split(|letter: char| !letter.is_alphanumeric()).filter(|word| !word.is_empty()).collect()
}

fn contains_words(person: &Fingerprints, text: &str) -> bool {
    let text = text.to_lowercase();
    let words = words(&text);
    let mut joined = String::new();
    for first in 0..words.len() {
        joined.clear();
        for (count, word) in words[first..].iter().take(MENTION_WORDS_MAX).enumerate() {
            if count == BEGINNING_WORDS && !has(person, Form::Beginning, &joined) {
                break;
            }
            // The time 12:34:56 does not mention the customer 123456.
            let is_split_number = !joined.is_empty() && joined.chars().chain(word.chars()).all(is_digit);
            joined.push_str(word);
            if joined.len() >= MENTION_BYTES_MIN && !is_split_number && has(person, Form::Text, &joined) {
                return true;
            }
        }
    }
    false
}

/// Returns whether a text is one of the person's values, and nothing else.
pub fn is_value(person: &Fingerprints, text: &str) -> bool {
    person.has_values && (has(person, Form::Text, &plain(text)) || has_number(person, text))
}

pub fn in_text(person: &Fingerprints, text: &str) -> Option<Degree> {
    if !person.has_values {
        return None;
    }
    if is_value(person, text) {
        return Some(Degree::Whole);
    }
    let resembles_words = if text.contains('@') { resembles_address } else { resembles_name };
    let resembles = || resembles_number(person, text) || resembles_words(person, text);
    inside(person, text).or_else(|| resembles().then_some(Degree::Mention))
}

fn inside(person: &Fingerprints, text: &str) -> Option<Degree> {
    if text.len() <= MENTION_BYTES_MIN || text.parse::<f64>().is_ok() || number(text).is_some() {
        return None;
    }
    // URIs escape the characters that make an address.
    let unescaped = text.contains('%').then(|| text.replace("%40", "@").replace("%2B", "+").replace("%2b", "+"));
    let text = unescaped.as_deref().unwrap_or(text);
    if contains_number(person, text) || contains_address(person, text) {
        // A path, a URI or `Name <address>` stands for the address in it.
        let is_address = !text.contains(char::is_whitespace) || text.ends_with('>');
        return Some(if is_address { Degree::Whole } else { Degree::Mention });
    }
    contains_words(person, text).then_some(Degree::Mention)
}

/// Returns whether a line of a log or a document in JSON has one of the values.
pub fn in_document(person: &Fingerprints, bytes: &[u8]) -> bool {
    String::from_utf8_lossy(bytes).replace("\\n", " ").split(['"', '\\']).any(|piece| in_text(person, piece).is_some())
}

/// Fractions, times and flags identify nobody, whatever their digits.
pub fn in_value(person: &Fingerprints, value: &Value) -> Option<Degree> {
    match value {
        Value::Text(text) => in_text(person, text),
        Value::Bytes(bytes) => in_text(person, str::from_utf8(bytes).ok()?),
        Value::Int(_) | Value::List(_) | Value::Map(_) => in_json(person, &value.to_json()),
        Value::Float(number) => in_whole(person, &number.to_string()),
        Value::Decimal(number) => in_whole(person, &number.to_string()),
        Value::Null | Value::Bool(_) | Value::Time(_) | Value::Date(_) => None,
    }
}

fn in_whole(person: &Fingerprints, number: &str) -> Option<Degree> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    (fraction.bytes().all(|digit| digit == b'0') && is_value(person, whole)).then_some(Degree::Whole)
}

fn in_json(person: &Fingerprints, json: &Json) -> Option<Degree> {
    match json {
        Json::String(text) => in_text(person, text),
        Json::Number(number) if !number.is_f64() => in_text(person, &number.to_string()),
        Json::Array(items) => items.iter().filter_map(|item| in_json(person, item)).min(),
        Json::Object(members) => {
            members.iter().flat_map(|(name, value)| [in_text(person, name), in_json(person, value)]).flatten().min()
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_all(value: &str, expected: Option<Degree>, texts: &str) {
        let mut person = Fingerprints::default();
        add(&mut person, value);
        for text in texts.split('|') {
            assert_eq!(in_text(&person, text), expected, "{value} in {text}");
        }
    }

    #[test]
    fn an_initial_or_a_tag_leaves_a_doubt() {
        assert_all("Änne Müller", Some(Degree::Mention), "Änne B. Müller|Mueller, Aenne B");
        assert_all("ann@example.com", Some(Degree::Mention), "Ann+shop@example.com");
        assert_all("ann@example.com", None, "bob+ann@example.org");
    }

    #[test]
    fn a_telephone_number_matches_in_its_usual_spellings() {
        let swiss = "+41445550102|0041 44 555 01 02|011 41 44 555 0102|+41 (0)44 555-01-02|044/555 01 02|044.555.01.02";
        for value in swiss.split('|') {
            assert_all(value, Some(Degree::Whole), swiss);
            assert_all(value, Some(Degree::Whole), "sip:+41445550102@pbx|Ann <0445550102>|2027/01/0445550102-7.wav");
            assert_all(value, Some(Degree::Mention), "call 044 555 01 02 back|at 9 +41 44 555 01 02, twice");
            assert_all(value, Some(Degree::Mention), "+41 44 555 01 021|a0445550102f|+41445550102/2027-01-04");
            assert_all(
                value,
                Some(Degree::Mention),
                "00445550102|90445550102|10103 044 555 01 02|Local/90445550102@out",
            );
            assert_all(value, None, "+41 44 555 01 03|4455501.02|-445550102|90445550103");
        }
        assert_all("+41445550102", None, "+49 44 555 01 02|call +49 44 555 01 02 back");
        assert_all("+1 415 555 0102", Some(Degree::Whole), "(415) 555-0102|1-415-555-0102|415.555.0102");
        assert_all("+44 113 496 0102", Some(Degree::Whole), "0113 496 0102|441134960102");
        assert_all("02 1234 5678", Some(Degree::Whole), "+39 02 1234 5678");
    }

    #[test]
    fn punctuation_counts_where_it_tells_people_apart() {
        assert_all("4711", None, "47.11|47-11|47 11|-4711|order 4711");
        assert_all("10.1.22.33", None, "10.12.2.33|10.1.22.331");
        assert_all("Ann.Lee@example.com", Some(Degree::Whole), " ann.lee@EXAMPLE.com|Ann <ann.lee@example.com>");
        assert_all("ann.lee@example.com", None, "annlee@example.com|jo.ann.lee@example.com|ann.lee@example.com.au");
        assert_all("ann@example.com", Some(Degree::Whole), "https://x.example/?m=ann%40example.com");
        assert_all("CH93 0076 2011", Some(Degree::Whole), "ch9300762011");
        assert_all("Ann O'Lee", Some(Degree::Mention), "asked for ann o'lee, who was out");
    }

    #[test]
    fn a_long_name_is_found_inside_a_text() {
        let name = "María del Carmen García López";
        assert_all(name, Some(Degree::Mention), "asked for MARÍA DEL CARMEN GARCÍA-LÓPEZ, who was out");
        assert_all(name, None, "asked for María del Carmen García Ruiz|asked for María del Carmen García");
        assert_all("CH93 0076 2011 6238 5295 7", Some(Degree::Mention), "refund to ch93 0076 2011 6238 5295 7 today");
    }

    #[test]
    fn a_name_in_another_order_or_spelling_is_doubtful() {
        let others =
            "Müller, Änne|ANNE MULLER|Aenne Mueller|MUELLER Anne|A\u{308}nne Mu\u{308}ller|for Mueller, Aenne: call";
        assert_all("Änne Müller", Some(Degree::Mention), others);
        assert_all("Änne Müller", None, "Anna Müller|Müller|Änne Miller");
        assert_all("Søren Weiß", Some(Degree::Mention), "Soeren Weiss|WEISS SOREN");
        assert_all("Lukasz Haakon", Some(Degree::Mention), "Łukasz Håkon");
    }

    #[test]
    fn fractions_and_times_match_nobody() {
        let mut person = Fingerprints::default();
        add(&mut person, "4711");
        let values = [
            Value::Int(4711),
            Value::List("[4711]".into()),
            Value::Float(4711.0),
            Value::Float(4711.5),
            Value::Time(4711),
        ];
        assert_eq!(values.map(|value| in_value(&person, &value).is_some()), [true, true, true, false, false]);
    }

    proptest::proptest! {
        #[test]
        fn every_value_matches_itself(value in "[0-9+() .@é\u{2013}a-c-]{1,24}", other in "[0-9+() .@é\u{2013}a-]{0,60}") {
            let mut person = Fingerprints::default();
            add(&mut person, &value);
            assert_eq!(in_text(&person, &value), Some(Degree::Whole));
            assert!(in_document(&person, format!("{other}\"{value}\"").as_bytes()));
        }
    }
}
