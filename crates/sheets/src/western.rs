//! Distinguishes Western European text in Windows-1252 from text in other encodings that was decoded as Windows-1252.
//!
//! Every byte is some character there, so only spelling can tell: `Dvořák` in Windows-1250 becomes `Dvoøák`.

/// The letters outside ASCII that occur together in a word: French, German and Swedish, Spanish and Catalan,
/// Portuguese, Danish and Norwegian, Icelandic, Dutch, Italian, and those that Windows-1250 has at the same bytes.
const ALPHABETS: [&str; 9] = [
    "àâæçéèêëîïôœùûüÿ",
    "äöüßåé",
    "áéíóúüñàèòïç",
    "áâãàçéêíóôõúü",
    "æøåéóòôü",
    "áðéíóúýþæö",
    "áéíóúèëïöü",
    "àèéìíîòóùú",
    "áäéíóôöúüýšž",
];
const VOWELS: &str = "aeiouyàáâãäåæèéêëìíîïòóôõöøùúûüý";
/// Signs that do not touch a letter, and are letters in other encodings.
const STANDALONE_SIGNS: &str = "£¥³¹¿¯±¶¼¾§‡ˆ‰‹†ƒ¬¦¤¨¸˜";
/// Signs that may stand between two letters.
const JOINING_SIGNS: &str = "´‘·…®™×°•\u{ad}";
/// The number of different characters outside ASCII in a row that no Western word reaches.
const IMPLAUSIBLE_RUN_LEN: usize = 4;

/// Returns the words that have a character outside ASCII.
pub(super) fn non_ascii_words(text: &str) -> impl Iterator<Item = &str> {
    let is_separator = |letter: char| letter.is_whitespace() || letter.is_ascii() && !letter.is_ascii_alphabetic();
    text.split(is_separator).filter(|word| !word.is_ascii())
}

pub(super) fn is_plausible(word: &str) -> bool {
    let letters: Vec<char> = word.chars().collect();
    let lower: Vec<char> = letters.iter().map(|letter| letter.to_lowercase().next().unwrap_or(*letter)).collect();
    let accented: Vec<char> = lower.iter().copied().filter(|letter| !letter.is_ascii() && is_letter(*letter)).collect();
    let is_run = |run: &[char]| !run.iter().any(char::is_ascii) && run.iter().any(|letter| *letter != run[0]);
    let is_plausible_at = |index: usize| match letters[index] {
        letter if letter.is_ascii() => true,
        letter if is_letter(letter) => has_plausible_case(&letters, index) && has_plausible_spelling(&lower, index),
        _ => is_plausible_sign(&letters, index),
    };
    ALPHABETS.iter().any(|alphabet| accented.iter().all(|letter| alphabet.contains(*letter)))
        && (accented.len() < 3 || letters.iter().any(char::is_ascii))
        && !letters.windows(IMPLAUSIBLE_RUN_LEN).any(is_run)
        && (0..letters.len()).all(is_plausible_at)
}

fn is_letter(letter: char) -> bool {
    letter.is_alphabetic() && !"ƒˆªºµ".contains(letter)
}

/// Returns the letters before and after a position; a space where there is none.
fn neighbours(word: &[char], index: usize) -> [char; 2] {
    [index.wrapping_sub(1), index + 1]
        .map(|index| word.get(index).copied().filter(|letter| is_letter(*letter)).unwrap_or(' '))
}

/// A capital is at the beginning of a word, or among capitals.
fn has_plausible_case(word: &[char], index: usize) -> bool {
    let [before, after] = neighbours(word, index);
    !word[index].is_uppercase() || before == ' ' || !(before.is_lowercase() || after.is_lowercase())
}

/// Checks the letters whose bytes are č, ě, ů, ř, ń, ś, ć, ő, ű, ę, ă and ş further east, and ö on a Mac.
fn has_plausible_spelling(word: &[char], index: usize) -> bool {
    let [before, after] = neighbours(word, index);
    let is_consonant = |letter: char| letter != ' ' && !VOWELS.contains(letter);
    match word[index] {
        'è' => !"aeiouk".contains(after) && !"ae".contains(before),
        'ì' | 'ù' => after == ' ',
        'ø' => {
            !(VOWELS.contains(before) || "bdkptv".contains(before) && "aei".contains(after) && word.len() > index + 3)
        }
        'þ' => !VOWELS.contains(before),
        'ã' => "oesz ".contains(after),
        'ê' => !"bdgk".contains(after) && before != 'z',
        'û' => before != 'z' && !"gksz".contains(after),
        'ñ' => VOWELS.contains(after) || word.len() == 1,
        'œ' => "uilds".contains(after),
        'æ' => before != 'i' || after != ' ',
        'õ' => after == 'e',
        'š' => !(is_consonant(before) && is_consonant(after)),
        _ => true,
    }
}

/// Checks a sign that is no letter.
fn is_plausible_sign(word: &[char], index: usize) -> bool {
    let [before, after] = neighbours(word, index);
    let head = &word[..index];
    let tail = &word[index + 1..];
    match word[index] {
        // This is € in ISO 8859-15.
        '¤' => false,
        '¿' if before == ' ' => true,
        '³' if before == 'm' && after == ' ' => true,
        sign if STANDALONE_SIGNS.contains(sign) => {
            before == ' ' && after == ' ' && (sign == '£' || word.iter().all(|other| *other == sign))
        }
        _ if before == ' ' || after == ' ' => true,
        // These are í, ñ and ó on a Mac.
        '’' if head.len() <= 2 || after.is_uppercase() => true,
        '’' => {
            let head: String = head.iter().collect();
            let tail: String = tail.iter().take(3).collect();
            ["qu", "ll", "jourd", "st", "nt"].iter().any(|suffix| head.ends_with(suffix))
                || ["s", "t", "d", "m", "re", "ve", "ll"].contains(&tail.trim_end_matches(|sign| !is_letter(sign)))
        }
        '–' | '—' => after.is_uppercase() || head.len().min(tail.len()) > 2,
        sign => JOINING_SIGNS.contains(sign),
    }
}
