// Requests to the node, and the login that authorizes them.

export interface Login {
  id: string;
  name: string;
  role: string;
}

export const currentLogin = () => JSON.parse(localStorage.getItem("login") ?? "null") as Login | null;

/** Why the node ended the last session, if it did. */
export let logoutReason = "";

function setLogin(login: Login | null, reason = "") {
  logoutReason = reason;
  localStorage.setItem("login", JSON.stringify(login));
  dispatchEvent(new Event("storage")); // the browser notifies only other tabs
}

export async function logIn(secret: { token: string } | { link: string }) {
  setLogin(await call<Login>("POST", "login", secret));
}

export async function logOut() {
  const sent = call("POST", "logout");
  setLogin(null);
  await sent.catch(() => undefined); // the session then expires by itself
}

/** Template tag that escapes the values in a URL. */
export const url = (parts: TemplateStringsArray, ...values: (string | number)[]) =>
  String.raw(parts, ...values.map(encodeURIComponent));

export const messageOf = (error: unknown) => (error instanceof Error ? error.message : String(error));

export const base64 = (text: string) =>
  text ? btoa(String.fromCharCode(...new TextEncoder().encode(text))) : null;

export async function send(path: string, init: RequestInit): Promise<Response> {
  const id = currentLogin()?.id;
  // Authorization is left to the browser, for a reverse proxy with basic authentication.
  const headers = { "Isergate-Session": id ?? "", "Content-Type": "application/json" };
  // The page's own URL may contain that proxy's password, which fetch refuses.
  const address = new URL(path, location.origin + location.pathname);
  const response = await fetch(address, { ...init, headers }).catch(() => {
    throw new Error("the node is not responding");
  });
  if (response.ok) return response;
  const body = (await response.json().catch(() => ({}))) as { error?: { message: string } };
  if (response.status === 401 && body.error && path !== "login" && id === currentLogin()?.id)
    setLogin(
      null,
      "your session has ended: it expired, the gateway restarted, or the token was revoked. Log in again.",
    );
  throw new Error(body.error?.message ?? `HTTP status ${response.status}`);
}

export const readTimeoutMs = 10_000;

export async function call<T>(method: string, path: string, body?: object): Promise<T> {
  const signal = method === "GET" ? AbortSignal.timeout(readTimeoutMs) : null;
  const response = await send(path, { method, signal, body: JSON.stringify(body) });
  if (method !== "GET") dispatchEvent(new Event("changed"));
  return (await response.json()) as T;
}

/** Gets something that may take minutes, because the node reads it from a bucket. */
export const load = async <T>(path: string) => (await (await send(path, {})).json()) as T;

/** Offers data as a download. */
export function save(name: string, data: Blob) {
  const href = URL.createObjectURL(data);
  Object.assign(document.createElement("a"), { href, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(href), 60_000);
}
