import type { Nodes } from "./nodes.js";
import { type Answer, type Outgoing } from "./request.js";
export interface Route {
    nodes: Nodes;
    fetch: typeof fetch;
    discover: boolean;
    patient: boolean;
    timeoutMs: number;
}
export declare class Delivery {
    #private;
    constructor(route: Route, request: Outgoing);
    run(): Promise<Answer>;
}
