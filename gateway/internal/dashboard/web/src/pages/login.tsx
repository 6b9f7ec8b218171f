import { useEffect, useState } from "preact/hooks";
import { logIn, logoutReason, messageOf } from "../api";
import { Field } from "../form";
import { sentence } from "../format";
import { Notice } from "../ui";

export function LoginPage({ link }: { link?: string }) {
  const [token, setToken] = useState("");
  const [error, setError] = useState(logoutReason);
  const fail = (e: unknown) => setError(messageOf(e));
  useEffect(() => {
    if (link)
      void logIn({ link })
        .catch(fail)
        .then(() => location.replace("#/overview"));
  }, [link]);

  return (
    <main class="login">
      <form
        class="card"
        onSubmit={(e) => {
          e.preventDefault();
          logIn({ token: token.trim() }).catch(fail);
        }}
      >
        <h1 class="brand">
          <img src="icon.svg" alt="" />
          isergate
        </h1>
        <Field
          label="API token"
          type="password"
          autocomplete="current-password"
          required
          autofocus
          onInput={(e) => setToken(e.currentTarget.value)}
        />
        {error && <Notice tone="critical">{sentence(error)}</Notice>}
        <button class="primary" disabled={!!link}>
          {link ? "Logging in…" : "Log in"}
        </button>
        <small>
          No token? Run <kbd>isergate dashboard</kbd> on this node for a login link.
        </small>
      </form>
    </main>
  );
}
