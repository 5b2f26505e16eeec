// A client of Holdfast. It turns to another node or region when one does not respond, and reads its own writes.
export { Bucket } from "./bucket.js";
export { BulkError } from "./bulk.js";
export { Cluster, connect } from "./cluster.js";
export { HoldfastError, OutcomeUnknownError, UnavailableError } from "./errors.js";
export { Table } from "./table.js";
export { literal } from "./values.js";
