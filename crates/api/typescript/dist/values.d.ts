export type Value = string | number | bigint | boolean | Date | null;
/** A text such as `city = "Basel" AND name = "An*"`, or exact values of fields; a list means any of them. */
export type Filter = string | Record<string, Value | readonly Value[]>;
/** Returns a value as JSON. Throws `TypeError` instead of writing something else in its place. */
export declare function json(value: unknown): string;
/** Returns a value as it stands in a filter. With `prefix`, it matches the texts that begin with it. */
export declare function literal(value: Value, { prefix }?: {
    prefix?: boolean | undefined;
}): string;
export declare function filterText(filter: Filter | undefined): string | undefined;
/** Returns the condition of a write. An empty one would let every write through. */
export declare function conditionText(condition: Filter | undefined): string | undefined;
/** Returns a name or key as it stands in a path. */
export declare function segment(text: string): string;
