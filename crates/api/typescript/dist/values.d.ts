export type Value = string | number | bigint | boolean | Date | Uint8Array | null;
/** A text such as `city = "Basel" AND name = "An*"`, or exact values of fields; a list means any of them. */
export type Filter = string | Record<string, Value | readonly Value[]>;
/** Returns the options of a call. Throws `TypeError` for any that would be ignored. */
export declare function only<Given extends object>(options: Given, ...names: string[]): Given;
/** Reads JSON. A whole number that `number` would round becomes a `bigint`. */
export declare function parse(text: string): unknown;
/**
 * Returns a value as JSON. Throws `TypeError` instead of writing something else in its place.
 * A `bigint` becomes a text, unless it was read as a number, or `typed` is set.
 * With `rounds`, a large `number` stands for the digits that it prints.
 */
export declare function json(value: unknown, typed?: boolean, rounds?: boolean): string;
/** Returns a parameter of SQL as the API takes it. */
export declare function parameter(value: unknown): unknown;
/**
 * Returns a value as it stands in a filter. With `prefix`, it matches the texts that begin with it.
 * It is not for SQL, which takes parameters.
 */
export declare function literal(value: Value, options?: {
    prefix?: boolean;
}): string;
export declare function filterText(filter: Filter | undefined): string | undefined;
/** Returns the condition of a write. An empty one would let every write through. */
export declare function conditionText(condition: Filter | undefined): string | undefined;
/** Returns a name or key as a text. */
export declare function keyText(key: unknown): string;
/** Returns a name or key as it stands in a path. */
export declare function segment(key: unknown): string;
