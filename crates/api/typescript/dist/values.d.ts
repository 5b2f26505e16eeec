export type Value = string | number | bigint | boolean | Date | null;
/** A text such as `city = "Basel" AND name = "An*"`, or the exact values of some fields. */
export type Filter = string | Record<string, Value>;
export declare function json(value: unknown): string;
/** Returns a value as it stands in a filter. With `prefix`, it matches the texts that begin with it. */
export declare function literal(value: Value, { prefix }?: {
    prefix?: boolean | undefined;
}): string;
export declare function filterText(filter: Filter | undefined): string | undefined;
/** Returns a name or key as it stands in a path. */
export declare function segment(text: string): string;
