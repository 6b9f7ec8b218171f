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

export async function send(path: string, init: RequestInit): Promise<Response> {
  const id = currentLogin()?.id;
  const headers = { Authorization: `Bearer ${id ?? ""}`, "Content-Type": "application/json" };
  const response = await fetch(path, { ...init, headers }).catch(() => {
    throw new Error("the node is not responding");
  });
  if (response.ok) return response;
  if (response.status === 401 && path !== "login" && id === currentLogin()?.id)
    setLogin(
      null,
      "your session has ended: it expired, the gateway restarted, or the token was revoked. Log in again.",
    );
  const body = (await response.json().catch(() => ({}))) as { error?: { message: string } };
  throw new Error(body.error?.message ?? `HTTP status ${response.status}`);
}

export async function call<T>(method: string, path: string, body?: object): Promise<T> {
  const signal = method === "GET" ? AbortSignal.timeout(10_000) : null;
  const response = await send(path, { method, signal, body: JSON.stringify(body) });
  if (method !== "GET") dispatchEvent(new Event("changed"));
  return (await response.json()) as T;
}
