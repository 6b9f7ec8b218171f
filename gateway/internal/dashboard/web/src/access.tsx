// Who may log in to a target, and who was refused.
import { base64, call } from "./api";
import { Action, Field, mayChange, type Values } from "./form";
import { count, timestamp, words } from "./format";
import { usePoll } from "./live";
import type { ACL, RefusedLogin, Target } from "./types";
import { Badge, Card, NodeName, Notice, Table } from "./ui";

const entryOf = (targets: Target[] | undefined, target: string, initiator: string) =>
  targets
    ?.find((t) => t.name === target)
    ?.acls.find((a) => a.initiator.toLowerCase() === initiator.normalize("NFKC").toLowerCase());

const Secret = (props: { label: string; name: string; required?: boolean; hint?: string }) => (
  <Field type="password" autocomplete="new-password" {...props} />
);

export function GrantAccess({ target, refused }: { target: string; refused?: RefusedLogin }) {
  async function submit(value: Values) {
    const initiator = value("initiator").trim();
    const old = entryOf(await call("GET /v1/targets"), target, initiator);
    if ((old?.chap_user && !value("secret")) || (old?.mutual_user && !value("mutual_secret")))
      throw new Error(
        `this would remove ${old.mutual_user ? "mutual " : ""}CHAP from ${initiator}: enter its secrets, or revoke its access first`,
      );
    await call(
      "POST /v1/targets/{target}/acls",
      { target },
      {
        initiator,
        chap_user: value("user"),
        chap_secret: base64(value("secret")),
        mutual_user: value("mutual_user"),
        mutual_secret: base64(value("mutual_secret")),
      },
    );
  }
  return (
    <Action label="Grant access" submit={submit}>
      <p>The initiator may use every LUN of {target}. CHAP is optional.</p>
      {refused && (
        <Notice>
          Any host can claim this name. Check that {refused.address} is the host that you expect.
        </Notice>
      )}
      <Field
        label="Initiator name"
        name="initiator"
        required
        defaultValue={refused?.initiator}
        hint="An existing entry with this name is replaced."
      />
      <div class="pair">
        <Field label="CHAP user" name="user" />
        <Secret label="CHAP secret" name="secret" />
      </div>
      <div class="pair">
        <Field label="Mutual user" name="mutual_user" />
        <Secret label="Mutual secret" name="mutual_secret" />
      </div>
    </Action>
  );
}

export function ACLActions({ target, acl }: { target: string; acl: ACL }) {
  const entry = { target, initiator: acl.initiator };
  const rotate = (value: Values) =>
    call("POST /v1/targets/{target}/acls/{initiator}/rotation", entry, {
      chap_secret: base64(value("secret")) ?? "",
      mutual_secret: base64(value("mutual_secret")),
    });
  return (
    <div class="actions">
      {acl.rotating && (
        <Action
          label="Finish rotation"
          submit={() => call("DELETE /v1/targets/{target}/acls/{initiator}/rotation", entry)}
        >
          <p>
            Sessions continue, but {acl.initiator} can no longer log in with the previous secret. Give the
            host the new one first.
          </p>
        </Action>
      )}
      {acl.chap_user && !acl.rotating && (
        <Action label="Rotate secret" submit={rotate}>
          <p>Sessions continue. The old and the new secret both work until you finish the rotation.</p>
          <Secret label="New CHAP secret" name="secret" required />
          {acl.mutual_user && (
            <Secret label="New mutual secret" name="mutual_secret" hint="Leave empty to keep it." />
          )}
        </Action>
      )}
      <Action
        label="Revoke"
        title="Revoke access"
        kind="danger"
        submit={() => call("DELETE /v1/targets/{target}/acls/{initiator}", entry)}
      >
        <p>
          Remove {acl.initiator} from the ACL of {target}?
        </p>
      </Action>
    </div>
  );
}

const reasons: Record<string, string> = {
  no_acl: "Not in the ACL",
  authentication_failed: "Wrong CHAP user or secret",
  no_such_target: "No such target",
};

function Refusals({ list }: { list: RefusedLogin[] }) {
  const targets = usePoll("GET /v1/targets", {}, 30_000).data;
  const remedy = (r: RefusedLogin) =>
    r.reason === "no_acl" && entryOf(targets, r.target, r.initiator) ? (
      <Badge tone="ok">Granted</Badge>
    ) : (
      ["no_acl", "authentication_failed"].includes(r.reason) && <GrantAccess target={r.target} refused={r} />
    );
  return (
    <Card title="Refused logins">
      <Table
        rows={list.toReversed()}
        size={5}
        id={(r) => JSON.stringify([r.node, r.target, r.initiator || r.address])}
        empty=""
        columns={{
          Initiator: (r) => (
            <>
              {r.initiator || "Not sent"}
              <small>{r.address}</small>
            </>
          ),
          Target: (r) => r.target || (r.initiator ? "Discovery" : "Not sent"),
          Reason: (r) =>
            reasons[r.reason] ?? (
              <>
                {words(r.reason)}
                <small>{r.detail}</small>
              </>
            ),
          "Last attempt": (r) => (
            <>
              <time>{timestamp(r.last)}</time>
              <small>
                {count(r.count, "attempt")} at <NodeName id={r.node} />
              </small>
            </>
          ),
          Actions: mayChange() && remedy,
        }}
      />
    </Card>
  );
}

export const RefusedLogins = ({ list }: { list: RefusedLogin[] }) =>
  list.length ? <Refusals list={list} /> : null;
