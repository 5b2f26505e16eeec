// Phone numbers in their usual spellings: +44 20 7946 0017, 0044 (0)20 79460017 and 020 7946 0017 are the same.

export const DIGITS_MIN = 4;
/** A shorter text that begins with 00 is a part of a number, such as its last digits. */
const DIALLED_MIN = 7;
/** From this length on, a number that does not begin with 0 may have a country code without the plus. */
const BARE_MIN = 11;
const GAP = "[ ()./-]*";
const START = `(^|[^0-9+ ()./-])${GAP}`;
/** The country codes of E.164. None is the beginning of another. */
const COUNTRY =
  "([17]|2[07]|3[0-469]|4[013-9]|5[1-8]|6[0-6]|8[1246]|9[0-58]|(2[1-689]|3[578]|42|5[09]|6[7-9]|8[0578]|9[679])[0-9])";

const spaced = (digits: string) => [...digits].join(GAP);

const beginning = (country: string, rest: string) =>
  `${START}(([+]|00)?${GAP}${country})?${GAP}0?${GAP}${spaced(rest)}`;

/** Returns a regular expression for texts with this number or part of one, or nothing if it is neither. */
export function phonePattern(typed: string): string | undefined {
  const plain = typed.replace("(0)", "").replace(/[\s()./\p{Pd}\p{Cf}]/gu, "");
  const digits = plain.replace("+", "");
  if (!/^\+?\d+$/.test(plain) || digits.length < DIGITS_MIN) return undefined;
  const hasPlus = plain !== digits;
  const forms = hasPlus ? [] : [spaced(digits)];
  const whole = digits.replace(/^00/, "");
  const country = whole.match(`^${COUNTRY}`)?.[0];
  if (country && (hasPlus || digits.length >= (whole === digits ? BARE_MIN : DIALLED_MIN)))
    forms.push(beginning(country, whole.slice(country.length)));
  if (/^0[1-9]/.test(plain)) forms.push(beginning(COUNTRY, digits.slice(1)));
  return forms.join("|") || undefined;
}
