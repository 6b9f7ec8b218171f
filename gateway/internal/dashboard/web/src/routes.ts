// The types of requests. A route is a method and a path, as in gateway/api/routes.go.
import type { Operations } from "../generated/schema";

export interface Login {
  id: string;
  name: string;
  role: string;
}

type Json<T> = { content: { "application/json": T } };

/** The API's routes, and those that only the dashboard serves. */
interface Routes extends Operations {
  "POST /login": { requestBody: Json<{ token: string } | { link: string }>; responses: { 200: Json<Login> } };
  "POST /logout": object;
  "GET /runbook.md": object;
}

export type Route = keyof Routes;
export type ReadRoute = Extract<Route, `GET ${string}`>;

type Field<T, K extends PropertyKey> = K extends keyof T ? NonNullable<T[K]> : never;
type OrUnknown<T> = [T] extends [never] ? unknown : T;
type ParamsIn<R extends Route, Place extends string> = OrUnknown<
  Field<Field<Routes[R], "parameters">, Place>
>;
type None = Record<string, never>;

/** The path and query parameters, in one object. */
export type Params<R extends Route> = unknown extends ParamsIn<R, "path"> & ParamsIn<R, "query">
  ? None
  : object & ParamsIn<R, "path"> & ParamsIn<R, "query">;

type Content<T> = T extends Json<infer Value> ? Value : T extends { content: unknown } ? Blob : undefined;

export type Body<R extends Route> = Routes[R] extends { requestBody?: unknown }
  ? Content<Routes[R]["requestBody"]>
  : undefined;
export type Reply<R extends Route> = NonNullable<Content<Field<Field<Routes[R], "responses">, 200>>>;

/** Rejects unknown fields, as the server does. TypeScript itself finds them only in literals. */
type Exact<T, Shape> = T extends Blob | unknown[]
  ? T
  : Shape extends unknown
    ? { [K in keyof T]: K extends keyof Shape ? Exact<T[K], Shape[K]> : never }
    : never;

/** The parameters, which may be left out if none is required, followed by Rest. */
export type WithParams<R extends Route, Rest extends unknown[]> =
  None extends Params<R> ? [params?: Params<R>, ...Rest] : [params: Params<R>, ...Rest];

export type Arguments<R extends Route, B> =
  undefined extends Body<R>
    ? WithParams<R, [body?: B & Exact<B, Body<R>>]>
    : [params: Params<R>, body: B & Exact<B, Body<R>>];
