//! PostgreSQL's patterns for numbers, such as `FM9,990.00`.

const UNSUPPORTED: &str = "a pattern for a number has 9, 0, a point or D, commas or G, FM, and S or MI at either end: \
                           put other letters in double quotes";

#[derive(Clone, Copy, PartialEq)]
enum Part {
    Digit {
        keeps_zero: bool,
    },
    Point,
    Comma,
    /// `S`: a plus or a minus next to the number.
    Sign,
    /// `MI`: a minus or a space in this place.
    Minus,
    Literal(char),
}

pub(super) struct NumberPattern {
    parts: Vec<Part>,
    /// `FM`: without padding and trailing zeros.
    is_compact: bool,
    /// For each digit before the point and after it, whether it keeps a zero.
    whole: Vec<bool>,
    fraction: Vec<bool>,
}

impl NumberPattern {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut pattern = Self { parts: Vec::new(), is_compact: false, whole: Vec::new(), fraction: Vec::new() };
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            let has_point = pattern.parts.contains(&Part::Point);
            let part = match letter {
                '9' | '0' => {
                    if has_point { &mut pattern.fraction } else { &mut pattern.whole }.push(letter == '0');
                    Part::Digit { keeps_zero: letter == '0' }
                }
                '.' | 'D' | 'd' if !has_point => Part::Point,
                ',' | 'G' | 'g' if !has_point => Part::Comma,
                'F' | 'f' if letters.next_if_eq(if letter == 'F' { &'M' } else { &'m' }).is_some() => {
                    pattern.is_compact = true;
                    continue;
                }
                'M' | 'm' if letters.next_if_eq(if letter == 'M' { &'I' } else { &'i' }).is_some() => Part::Minus,
                'S' | 's' if letters.peek().is_none_or(|next| !next.is_alphabetic() || "Ff".contains(*next)) => {
                    Part::Sign
                }
                '"' if !text.contains('\\') => {
                    pattern.parts.extend(letters.by_ref().take_while(|one| *one != '"').map(Part::Literal));
                    continue;
                }
                _ if letter.is_ascii_alphabetic() || ".,\"".contains(letter) => return Err(UNSUPPORTED),
                _ => Part::Literal(letter),
            };
            pattern.parts.push(part);
        }
        pattern.is_plain().then_some(pattern).ok_or(UNSUPPORTED)
    }

    /// Returns whether a digit follows each comma and the point, and at most one sign stands outside the number.
    fn is_plain(&self) -> bool {
        let is_sign = |part: &&Part| matches!(part, Part::Sign | Part::Minus);
        let is_number = |part: &Part| matches!(part, Part::Digit { .. } | Part::Point | Part::Comma);
        let (Some(first), Some(last)) = (self.parts.iter().position(is_number), self.parts.iter().rposition(is_number))
        else {
            return false;
        };
        matches!(self.parts[last], Part::Digit { .. })
            && !self.parts.windows(2).any(|pair| pair[0] == Part::Comma && !matches!(pair[1], Part::Digit { .. }))
            && self.parts.iter().filter(is_sign).count() < 2
            && !self.parts[first..last].iter().any(|part| is_sign(&part))
    }

    /// Returns the number of digits after the point.
    pub(super) fn scale(&self) -> usize {
        self.fraction.len()
    }

    /// Lays out a number that is written with [`Self::scale`] digits after its point.
    pub(super) fn format(&self, number: &str) -> String {
        let is_negative = number.starts_with('-');
        let (mut before, mut after) = self.signs(is_negative);
        let mut digits = self.digits(number.trim_start_matches('-')).into_iter();
        let mut digits_left = self.whole.len() + self.fraction.len();
        let mut result = String::new();
        let mut has_begun = false;
        let padding = (!self.is_compact).then_some(' ');
        for part in &self.parts {
            let shown = match part {
                Part::Digit { .. } => digits.next().flatten(),
                Part::Point => Some('.'),
                Part::Comma => has_begun.then_some(','),
                Part::Minus if is_negative => {
                    result.push('-');
                    continue;
                }
                Part::Minus => None,
                Part::Sign => continue,
                Part::Literal(letter) => {
                    result.push(*letter);
                    continue;
                }
            };
            if shown.is_some() {
                has_begun = true;
                result.extend(before.take());
            }
            result.extend(shown.or(padding));
            digits_left -= usize::from(matches!(part, Part::Digit { .. }));
            result.extend(after.take_if(|_| digits_left == 0));
        }
        result
    }

    /// Returns the signs right before the number and right after it.
    fn signs(&self, is_negative: bool) -> (Option<char>, Option<char>) {
        let sign = Some(if is_negative { '-' } else { '+' });
        let first_digit = self.parts.iter().position(|part| matches!(part, Part::Digit { .. }));
        match self.parts.iter().position(|part| *part == Part::Sign) {
            Some(at) if Some(at) < first_digit && !self.whole.is_empty() => (sign, None),
            Some(_) => (None, sign),
            None if self.parts.contains(&Part::Minus) => (None, None),
            None if is_negative => (sign, None),
            None => ((!self.is_compact).then_some(' '), None),
        }
    }

    /// Returns the character for each digit of the pattern, or `None` for a zero that is left out.
    fn digits(&self, number: &str) -> Vec<Option<char>> {
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let Some(missing) = self.whole.len().checked_sub(whole.len()) else {
            return vec![Some('#'); self.whole.len() + self.fraction.len()];
        };
        let needed = self.fraction.iter().rposition(|keeps_zero| *keeps_zero).map_or(0, |last| last + 1);
        let shown = if self.is_compact { fraction.trim_end_matches('0').len().max(needed) } else { fraction.len() };
        let first_zero = self.whole.iter().position(|keeps_zero| *keeps_zero).unwrap_or(usize::MAX);
        let first = first_zero.min(missing + usize::from(whole == "0" && shown > 0));
        let whole = std::iter::repeat_n('0', missing).chain(whole.chars());
        let whole = whole.enumerate().map(|(at, digit)| (at >= first).then_some(digit));
        whole.chain(fraction.chars().enumerate().map(|(at, digit)| (at < shown).then_some(digit))).collect()
    }
}
