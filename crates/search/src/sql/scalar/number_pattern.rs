//! PostgreSQL's patterns for numbers, such as `FM9,990.00`.

const UNSUPPORTED_PATTERN: &str = "a pattern for a number has 9, 0, a point or D, commas or G, FM, and S or MI at either end: \
                           put other letters in double quotes";

#[derive(Clone, Copy, PartialEq)]
enum PatternPart {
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
    parts: Vec<PatternPart>,
    /// `FM`: without padding and trailing zeros.
    is_compact: bool,
    /// For each digit before the point and after it, whether it keeps a zero.
    integer_digits: Vec<bool>,
    fraction_digits: Vec<bool>,
}

impl NumberPattern {
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        let mut pattern =
            Self { parts: Vec::new(), is_compact: false, integer_digits: Vec::new(), fraction_digits: Vec::new() };
        let mut chars = text.chars().peekable();
        while let Some(character) = chars.next() {
            let has_point = pattern.parts.contains(&PatternPart::Point);
            let part = match character {
                '9' | '0' => {
                    if has_point { &mut pattern.fraction_digits } else { &mut pattern.integer_digits }
                        .push(character == '0');
                    PatternPart::Digit { keeps_zero: character == '0' }
                }
                '.' | 'D' | 'd' if !has_point => PatternPart::Point,
                ',' | 'G' | 'g' if !has_point => PatternPart::Comma,
                'F' | 'f' if chars.next_if_eq(if character == 'F' { &'M' } else { &'m' }).is_some() => {
                    pattern.is_compact = true;
                    continue;
                }
                'M' | 'm' if chars.next_if_eq(if character == 'M' { &'I' } else { &'i' }).is_some() => {
                    PatternPart::Minus
                }
                'S' | 's' if chars.peek().is_none_or(|next| !next.is_alphabetic() || "Ff".contains(*next)) => {
                    PatternPart::Sign
                }
                '"' if !text.contains('\\') => {
                    pattern.parts.extend(chars.by_ref().take_while(|next| *next != '"').map(PatternPart::Literal));
                    continue;
                }
                _ if character.is_ascii_alphabetic() || ".,\"".contains(character) => return Err(UNSUPPORTED_PATTERN),
                _ => PatternPart::Literal(character),
            };
            pattern.parts.push(part);
        }
        pattern.is_supported().then_some(pattern).ok_or(UNSUPPORTED_PATTERN)
    }

    /// Returns whether a digit follows each comma and the point, and at most one sign stands outside the number.
    fn is_supported(&self) -> bool {
        let is_sign = |part: &&PatternPart| matches!(part, PatternPart::Sign | PatternPart::Minus);
        let is_number =
            |part: &PatternPart| matches!(part, PatternPart::Digit { .. } | PatternPart::Point | PatternPart::Comma);
        let (Some(first), Some(last)) = (self.parts.iter().position(is_number), self.parts.iter().rposition(is_number))
        else {
            return false;
        };
        matches!(self.parts[last], PatternPart::Digit { .. })
            && !self
                .parts
                .windows(2)
                .any(|pair| pair[0] == PatternPart::Comma && !matches!(pair[1], PatternPart::Digit { .. }))
            && self.parts.iter().filter(is_sign).count() < 2
            && !self.parts[first..last].iter().any(|part| is_sign(&part))
    }

    /// Returns the number of digits after the point.
    pub(super) fn scale(&self) -> usize {
        self.fraction_digits.len()
    }

    /// Lays out a number that is written with [`Self::scale`] digits after its point.
    pub(super) fn format(&self, number: &str) -> String {
        let is_negative = number.starts_with('-');
        let (mut leading_sign, mut trailing_sign) = self.signs(is_negative);
        let mut digits = self.digits(number.trim_start_matches('-')).into_iter();
        let mut digits_left = self.integer_digits.len() + self.fraction_digits.len();
        let mut result = String::new();
        let mut has_started = false;
        let padding = (!self.is_compact).then_some(' ');
        for part in &self.parts {
            let output = match part {
                PatternPart::Digit { .. } => digits.next().flatten(),
                PatternPart::Point => Some('.'),
                PatternPart::Comma => has_started.then_some(','),
                PatternPart::Minus if is_negative => {
                    result.push('-');
                    continue;
                }
                PatternPart::Minus => None,
                PatternPart::Sign => continue,
                PatternPart::Literal(character) => {
                    result.push(*character);
                    continue;
                }
            };
            if output.is_some() {
                has_started = true;
                result.extend(leading_sign.take());
            }
            result.extend(output.or(padding));
            digits_left -= usize::from(matches!(part, PatternPart::Digit { .. }));
            result.extend(trailing_sign.take_if(|_| digits_left == 0));
        }
        result
    }

    /// Returns the signs right before the number and right after it.
    fn signs(&self, is_negative: bool) -> (Option<char>, Option<char>) {
        let sign = Some(if is_negative { '-' } else { '+' });
        let first_digit = self.parts.iter().position(|part| matches!(part, PatternPart::Digit { .. }));
        match self.parts.iter().position(|part| *part == PatternPart::Sign) {
            Some(index) if Some(index) < first_digit && !self.integer_digits.is_empty() => (sign, None),
            Some(_) => (None, sign),
            None if self.parts.contains(&PatternPart::Minus) => (None, None),
            None if is_negative => (sign, None),
            None => ((!self.is_compact).then_some(' '), None),
        }
    }

    /// Returns the character for each digit of the pattern, or `None` for a zero that is left out.
    fn digits(&self, number: &str) -> Vec<Option<char>> {
        let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
        let Some(padding) = self.integer_digits.len().checked_sub(integer.len()) else {
            return vec![Some('#'); self.integer_digits.len() + self.fraction_digits.len()];
        };
        let required_length =
            self.fraction_digits.iter().rposition(|keeps_zero| *keeps_zero).map_or(0, |last| last + 1);
        let shown_length =
            if self.is_compact { fraction.trim_end_matches('0').len().max(required_length) } else { fraction.len() };
        let first_zero = self.integer_digits.iter().position(|keeps_zero| *keeps_zero).unwrap_or(usize::MAX);
        let first_shown = first_zero.min(padding + usize::from(integer == "0" && shown_length > 0));
        let integer = std::iter::repeat_n('0', padding).chain(integer.chars());
        let integer = integer.enumerate().map(|(index, digit)| (index >= first_shown).then_some(digit));
        integer
            .chain(fraction.chars().enumerate().map(|(index, digit)| (index < shown_length).then_some(digit)))
            .collect()
    }
}
