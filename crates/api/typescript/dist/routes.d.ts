import type { components, paths } from "../schema.js";
/** A type of the API, by its name in the OpenAPI document. */
export type Schema<Name extends keyof components["schemas"]> = components["schemas"][Name];
export type Method = "GET" | "POST" | "PUT" | "PATCH" | "DELETE";
/** The paths that have a method. */
export type Path<M extends Method> = {
    [P in keyof paths]: paths[P] extends Record<Lowercase<M>, object> ? P : never;
}[keyof paths];
type Operation<M extends Method, P extends keyof paths> = paths[P][Lowercase<M>];
type Json<T> = T extends {
    content: {
        "application/json": infer Body;
    };
} ? Body : undefined;
type Body<O> = O extends {
    requestBody: infer B;
} ? {
    body: Json<B>;
} : {
    body?: O extends {
        requestBody?: infer B;
    } ? Json<B> : never;
};
/** The parameters and the body of a route. */
export type Input<M extends Method, P extends keyof paths> = Body<Operation<M, P>> & (Operation<M, P> extends {
    parameters: infer All;
} ? Omit<All, "header" | "cookie"> : never);
/** The body of a route's response, if it succeeds. */
export type Output<M extends Method, P extends keyof paths> = Operation<M, P> extends {
    responses: infer All;
} ? Json<All[keyof All & (200 | 201 | 202 | 204)]> : never;
export {};
