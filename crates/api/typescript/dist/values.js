// Values of JavaScript as the API takes them, in bodies, filters and paths.
/** The types that JSON keeps. It turns most others into `null` or `{}`, or leaves them out. */
const KEPT = ["String", "Number", "BigInt", "Boolean", "Null", "Undefined", "Array", "Object"];
const COMPARABLE = ["String", "Number", "BigInt", "Boolean", "Date", "Null", "Uint8Array"];
/** The texts and the numbers in JSON. */
const TOKENS = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
/** The beginning of a text that stands for a number while JSON is read or written. It is never sent. */
const MARK = `number${Math.random().toString(36).slice(2)}${Math.random().toString(36).slice(2)}:`;
const MARKED = new RegExp(`"${MARK}([^"]+)"`, "g");
/** The large integers that were read in each list or object. Writing it back must not turn them into texts. */
const numbersRead = new WeakMap();
const isUnsafe = (value) => Number.isInteger(value) && !Number.isSafeInteger(value);
/** A time in milliseconds has 13 digits, and zeros follow in a finer unit. Rounding leaves so few once in a thousand. */
const isRound = (value) => Math.abs(value) < 2 ** 63 && Number(value.toPrecision(13)) === value;
const typeOf = (value) => Object.prototype.toString.call(value).slice("[object ".length, -1);
/** Returns the options of a call. Throws `TypeError` for any that would be ignored. */
export function only(options, ...names) {
    // `keys.map(table.get.bind(table))` gives an index.
    if (typeof options === "number")
        return {};
    const hint = `give an object with any of ${names.join(", ")}`;
    if (typeOf(options) !== "Object")
        throw new TypeError(`options cannot have the type ${typeOf(options)}: ${hint}`);
    for (const [name, value] of Object.entries(options)) {
        if (!names.includes(name) && value !== undefined)
            throw new TypeError(`there is no option \`${name}\` here: ${hint}`);
        if (Number.isNaN(value))
            throw new TypeError(`the option \`${name}\` is NaN`);
    }
    return options;
}
/** Reads JSON. A whole number that `number` would round becomes a `bigint`. */
export function parse(text) {
    if (!/[:,[]\s*-?\d{16}/.test(text))
        return JSON.parse(text);
    const mark = (token) => (/^-?\d+$/.test(token) && isUnsafe(Number(token)) ? `"${MARK}${token}"` : token);
    return JSON.parse(text.replace(TOKENS, mark), function (_, value) {
        if (typeof value !== "string" || !value.startsWith(MARK))
            return value;
        const number = BigInt(value.slice(MARK.length));
        numbersRead.set(this, (numbersRead.get(this) ?? new Set()).add(number));
        return number;
    });
}
/** Returns whether JSON would drop the content of a value. A class may give its plain objects a type of their own. */
function isLost(value) {
    if (KEPT.includes(typeOf(value)))
        return false;
    const hasMembers = typeof value === "object" && Object.keys(value).length > 0;
    return !hasMembers || [Error, Map, Set, Promise].some((type) => value instanceof type);
}
/**
 * Returns a value as JSON. Throws `TypeError` instead of writing something else in its place.
 * A `bigint` becomes a text, unless it was read as a number, or `typed` is set.
 * With `rounds`, a large `number` stands for the digits that it prints.
 */
export function json(value, typed = false, rounds = false) {
    const text = JSON.stringify(value, function (name, converted) {
        // `toJSON` has already made `null` of an invalid date, and an object of Node's `Buffer`.
        const given = this[name];
        const type = typeOf(given);
        const refuse = (what) => new TypeError(`${name ? `${name}: ` : ""}${what} cannot be sent as a value`);
        if ((type === "Number" || type === "Date") && !Number.isFinite(Number(given)))
            throw refuse(given);
        // Libraries for dates do the same.
        if (converted === null && Number.isNaN(given?.valueOf()))
            throw refuse("an invalid date");
        if (typeof converted === "number" && !Number.isFinite(converted))
            throw refuse(converted);
        if (given === undefined && Array.isArray(this))
            throw refuse("undefined in a list");
        if (given instanceof Uint8Array)
            return btoa(Array.from(given, (byte) => String.fromCharCode(byte)).join(""));
        if (ArrayBuffer.isView(converted) && "length" in converted)
            return Array.from(converted);
        if (isLost(converted))
            throw refuse(`the type ${type}`);
        // It may be rounded already. With an exponent, a node takes it as a floating-point number only.
        if (isUnsafe(converted) && !rounds && !isRound(converted))
            return MARK + converted.toExponential();
        if (typeof converted !== "bigint")
            return converted;
        return (typed || numbersRead.get(this)?.has(converted) ? MARK : "") + converted;
    });
    return text.replace(MARKED, "$1");
}
/** Returns a parameter of SQL as the API takes it. */
export function parameter(value) {
    if (isUnsafe(value))
        throw new RangeError(`${value} may have been rounded: give a bigint or a text`);
    if (typeof value === "bigint")
        return BigInt.asIntN(64, value) === value ? MARK + value : { $decimal: String(value) };
    if (value instanceof Uint8Array)
        return `\\x${Array.from(value, (byte) => byte.toString(16).padStart(2, "0")).join("")}`;
    const isList = Array.isArray(value) || (ArrayBuffer.isView(value) && "length" in value);
    return isList ? Array.from(value, parameter) : value;
}
/**
 * Returns a value as it stands in a filter. With `prefix`, it matches the texts that begin with it.
 * It is not for SQL, which takes parameters.
 */
export function literal(value, options = {}) {
    const { prefix = false } = only(options, "prefix");
    if (!COMPARABLE.includes(typeOf(value))) {
        throw new TypeError(`a filter cannot hold the type ${typeOf(value)}: give a text, number, boolean, Date or null`);
    }
    if (typeof value === "bigint")
        return value.toString();
    if (typeof value !== "string")
        return json(value);
    // A star at the end would stand for anything.
    return json(prefix ? `${value}*` : value.replace(/\*$/, "\\*"));
}
export function filterText(filter) {
    if (filter === undefined || typeof filter === "string")
        return filter || undefined;
    if (typeOf(filter) !== "Object") {
        throw new TypeError(`a filter cannot have the type ${typeOf(filter)}: give a text or a plain object`);
    }
    return Object.entries(filter).map(comparison).join(" AND ") || undefined;
}
/** Returns the condition of a write. An empty one would let every write through. */
export function conditionText(condition) {
    const text = filterText(condition);
    if (condition !== undefined && !text?.trim())
        throw new RangeError("`if` is empty: give a condition, or leave it out");
    return text;
}
function comparison([name, values]) {
    if (values === undefined)
        throw new TypeError(`${name} is undefined in the filter: give a value, or null for none`);
    if (!Array.isArray(values))
        return `${name} = ${literal(values)}`;
    if (values.length === 0)
        throw new RangeError(`the list for ${name} is empty: give at least one value`);
    return `${name} IN (${Array.from(values, (value) => literal(value)).join(", ")})`;
}
/** Returns a name or key as a text. */
export function keyText(key) {
    if (typeof key === "string" || typeof key === "bigint" || Number.isSafeInteger(key))
        return String(key);
    // The identifiers of libraries, such as a UUID, print themselves.
    const prints = typeOf(key) === "Object" && typeof key.toString === "function";
    if (prints && key.toString !== Object.prototype.toString)
        return String(key);
    const what = typeof key === "number" ? key : `of the type ${typeOf(key)}`;
    throw new TypeError(`a name or key cannot be ${what}: give a text or a safe integer`);
}
/** Returns a name or key as it stands in a path. */
export function segment(key) {
    const text = keyText(key);
    // `fetch` would resolve these, and address something else.
    if (/^\.{0,2}$/.test(text))
        throw new RangeError(`"${text}" cannot be part of a path`);
    return encodeURIComponent(text);
}
