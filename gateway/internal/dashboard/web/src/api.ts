// Requests to the node, and the login that authorizes them.
import { withoutFlags } from "./refusals";
import type { Arguments, Body, Login, Params, ReadRoute, Reply, Route } from "./routes";
import type { ErrorReply } from "./types";

export const currentLogin = () => JSON.parse(localStorage.getItem("login") ?? "null") as Login | null;

/** Why the node ended the last session, if it did. */
export let logoutReason = "";

function setLogin(login: Login | null, reason = "") {
  logoutReason = reason;
  localStorage.setItem("login", JSON.stringify(login));
  dispatchEvent(new Event("storage")); // the browser notifies only other tabs
}

export async function logIn(secret: Body<"POST /login">) {
  setLogin(await call("POST /login", {}, secret));
}

export async function logOut() {
  const sent = call("POST /logout");
  setLogin(null);
  await sent.catch(() => undefined); // the session then expires by itself
}

/** Template tag that escapes the values in a link to a page. */
export const url = (parts: TemplateStringsArray, ...values: (string | number)[]) =>
  String.raw(parts, ...values.map(encodeURIComponent));

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

export const base64 = (text: string) =>
  text ? btoa(String.fromCharCode(...new TextEncoder().encode(text))) : undefined;

async function request(route: Route, params: object = {}, body?: unknown, signal?: AbortSignal | null) {
  const [method, template] = route.split(" /") as [string, string];
  const query = new URLSearchParams(Object.entries(params).filter(([, value]) => value != null));
  const path = template.replace(/{(\w+)}/g, (_, name: string) => {
    const value = query.get(name) ?? "";
    query.delete(name);
    return encodeURIComponent(value);
  });
  // The page's own URL may contain a reverse proxy's password, which fetch refuses.
  const address = new URL(path, location.origin + location.pathname);
  address.search = query.toString();
  const id = currentLogin()?.id;
  // Authorization is left to the browser, for that proxy's basic authentication.
  const headers = { "Isergate-Session": id ?? "", "Content-Type": "application/json" };
  const content = body instanceof Blob ? body : JSON.stringify(body);
  const response = await fetch(address, { method, headers, body: content, signal }).catch(() => {
    throw new Error("the node is not responding");
  });
  if (response.ok) return response;
  const { error } = (await response.json().catch(() => ({}))) as Partial<ErrorReply>;
  if (response.status === 401 && error && route !== "POST /login" && id === currentLogin()?.id)
    setLogin(
      null,
      "your session has ended: it expired, the gateway restarted, or the token was revoked. Log in again.",
    );
  throw new Error(error ? withoutFlags(error.message) : `HTTP status ${response.status}`);
}

/** Sends a request, and throws unless it succeeds. */
export const send = <R extends Route, B extends Body<R>>(route: R, ...[params, body]: Arguments<R, B>) =>
  request(route, params, body);

/** Starts a read that the caller can cancel. */
export const read = <R extends ReadRoute>(
  route: R,
  params: Params<R> | undefined,
  signal: AbortSignal | null,
) => request(route, params, undefined, signal);

/** The server may encode an empty list as null. */
export const parseReply = <R extends Route>(text: string) => (JSON.parse(text) ?? []) as Reply<R>;

export const readTimeoutMs = 10_000;

/** Returns the reply to a request. Any method but GET also reloads the polled data. */
export async function call<R extends Route, B extends Body<R>>(route: R, ...[params, body]: Arguments<R, B>) {
  const reads = route.startsWith("GET");
  const response = await request(route, params, body, reads ? AbortSignal.timeout(readTimeoutMs) : null);
  if (!reads) dispatchEvent(new Event("changed"));
  return parseReply<R>(await response.text());
}

/** Gets something that may take minutes, because the node reads it from a bucket. */
export const load = async <R extends ReadRoute>(route: R, params: Params<R>) =>
  parseReply<R>(await (await request(route, params)).text());

/** Offers data as a download. */
export function save(name: string, data: Blob) {
  const href = URL.createObjectURL(data);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
