export { Bucket, type RecordingChange } from "./bucket.js";
export { BulkError, type Refusal, type Report } from "./bulk.js";
export { Cluster, connect, type Settings } from "./cluster.js";
export { HoldfastError, OutcomeUnknownError, UnavailableError } from "./errors.js";
export type { Answer, Options } from "./request.js";
export type { Schema } from "./routes.js";
export { type Change, type Fields, type Page, Table, type TableRecord } from "./table.js";
export { type Filter, literal } from "./values.js";
