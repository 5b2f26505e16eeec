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
const DETACHED: &str = "£¥³¹¿¯±¶¼¾§‡ˆ‰‹†ƒ¬¦¤¨¸˜";
/// Signs that may stand between two letters.
const JOINING: &str = "´‘·…®™×°•\u{ad}";
/// The number of different characters outside ASCII in a row that no Western word reaches.
const RUN_MAX: usize = 4;

/// Returns the words that have a character outside ASCII.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    let is_gap = |letter: char| letter.is_whitespace() || letter.is_ascii() && !letter.is_ascii_alphabetic();
    text.split(is_gap).filter(|word| !word.is_ascii())
}

pub(super) fn is_plausible(word: &str) -> bool {
    let letters: Vec<char> = word.chars().collect();
    let lower: Vec<char> = letters.iter().map(|letter| letter.to_lowercase().next().unwrap_or(*letter)).collect();
    let accented: Vec<char> = lower.iter().copied().filter(|letter| !letter.is_ascii() && is_letter(*letter)).collect();
    let is_run = |run: &[char]| !run.iter().any(char::is_ascii) && run.iter().any(|letter| *letter != run[0]);
    let fits = |at: usize| match letters[at] {
        letter if letter.is_ascii() => true,
        letter if is_letter(letter) => has_case(&letters, at) && is_spelled(&lower, at),
        _ => is_placed(&letters, at),
    };
    ALPHABETS.iter().any(|alphabet| accented.iter().all(|letter| alphabet.contains(*letter)))
        && (accented.len() < 3 || letters.iter().any(char::is_ascii))
        && !letters.windows(RUN_MAX).any(is_run)
        && (0..letters.len()).all(fits)
}

fn is_letter(letter: char) -> bool {
    letter.is_alphabetic() && !"ƒˆªºµ".contains(letter)
}

/// Returns the letters before and after a position; a space where there is none.
fn neighbours(word: &[char], at: usize) -> [char; 2] {
    [at.wrapping_sub(1), at + 1].map(|at| word.get(at).copied().filter(|letter| is_letter(*letter)).unwrap_or(' '))
}

/// A capital is at the beginning of a word, or among capitals.
fn has_case(word: &[char], at: usize) -> bool {
    let [before, after] = neighbours(word, at);
    !word[at].is_uppercase() || before == ' ' || !(before.is_lowercase() || after.is_lowercase())
}

/// Checks the letters whose bytes are č, ě, ů, ř, ń, ś, ć, ő, ű, ę, ă and ş further east, and ö on a Mac.
fn is_spelled(word: &[char], at: usize) -> bool {
    let [before, after] = neighbours(word, at);
    let is_consonant = |letter: char| letter != ' ' && !VOWELS.contains(letter);
    match word[at] {
        'è' => !"aeiouk".contains(after) && !"ae".contains(before),
        'ì' | 'ù' => after == ' ',
        'ø' => !(VOWELS.contains(before) || "bdkptv".contains(before) && "aei".contains(after) && word.len() > at + 3),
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
fn is_placed(word: &[char], at: usize) -> bool {
    let [before, after] = neighbours(word, at);
    let head = &word[..at];
    let tail = &word[at + 1..];
    match word[at] {
        // This is € in ISO 8859-15.
        '¤' => false,
        '¿' if before == ' ' => true,
        '³' if before == 'm' && after == ' ' => true,
        sign if DETACHED.contains(sign) => {
            before == ' ' && after == ' ' && (sign == '£' || word.iter().all(|other| *other == sign))
        }
        _ if before == ' ' || after == ' ' => true,
        // These are í, ñ and ó on a Mac.
        '’' if head.len() <= 2 || after.is_uppercase() => true,
        '’' => {
            let head: String = head.iter().collect();
            let tail: String = tail.iter().take(3).collect();
            ["qu", "ll", "jourd", "st", "nt"].iter().any(|end| head.ends_with(end))
                || ["s", "t", "d", "m", "re", "ve", "ll"].contains(&tail.trim_end_matches(|sign| !is_letter(sign)))
        }
        '–' | '—' => after.is_uppercase() || head.len().min(tail.len()) > 2,
        sign => JOINING.contains(sign),
    }
}
