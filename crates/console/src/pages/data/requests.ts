// Requests that the pages for records, tables and SQL share.

import { api, body, Problem, type Schema } from "../../api/client";
import { useSession } from "../../api/session";
import { useLoad } from "../../lib/load";

export const TABLE = "/v1/tenants/{tenant}/tables/{table}";

export interface TablePath {
  tenant: string;
  table: string;
}

export type Operation = Schema<"OperationBody">;

export function useTables() {
  const path = { tenant: useSession().tenant };
  return useLoad(() => body(api.GET("/v1/tenants/{tenant}/tables", { params: { path } })), []);
}

/** Writes records, all or none. Unlike a path, a transaction can name every key, such as `..`. */
export async function transact(
  tenant: string,
  operations: Operation[],
  query?: { compare?: boolean; dry_run?: boolean },
) {
  const request = { params: { path: { tenant }, query }, body: { operations } };
  try {
    return await body(api.POST("/v1/tenants/{tenant}/transactions", request));
  } catch (error) {
    if (error instanceof Problem)
      error.message = error.message.replace(/operations\[\d+\](: |\.)(fields\.|set\.)?|^set\./g, "");
    throw error;
  }
}
