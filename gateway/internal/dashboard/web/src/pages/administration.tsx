// The jobs of an admin that concern the whole site.
import { base64, call, save, send } from "../api";
import { Action, Field, isAdmin, Select, SizeField, sizeOf, type Progress, type Values } from "../form";
import { andTrash, bytes, count, date } from "../format";
import { usePoll } from "../live";
import type { Keys } from "../types";
import {
  Card,
  Details,
  Empty,
  Facts,
  Heading,
  Loaded,
  NodeName,
  Notice,
  ShownOnce,
  Status,
  Table,
} from "../ui";

function CreateToken() {
  async function submit(value: Values, { show }: Progress) {
    const token = await call(
      "POST /v1/tokens",
      {},
      {
        name: value("name").trim(),
        role: value("role"),
        valid_seconds: value("days") ? Number(value("days")) * 86400 : undefined,
        scope:
          value("prefix") || value("size")
            ? { prefix: value("prefix").trim(), quota_bytes: sizeOf(value) }
            : undefined,
      },
    );
    show(
      <>
        <p>Copy the token now. It is not shown again.</p>
        <ShownOnce text={token.secret ?? ""} />
      </>,
    );
  }
  return (
    <Action label="Create token" submit={submit}>
      <Field label="Name" name="name" required hint="The audit log records it." />
      <Select
        label="Role"
        name="role"
        initial="viewer"
        options={{
          viewer: "viewer: reads",
          snapshotter: "snapshotter: takes frozen snapshots; needs a prefix",
          operator: "operator: manages volumes and targets",
          admin: "admin: also manages tokens, nodes and keys",
        }}
      />
      <Field label="Valid for days" name="days" type="number" min={1} placeholder="No expiry" />
      <Field
        label="Name prefix"
        name="prefix"
        placeholder="All volumes"
        hint="For drivers. Such a token cannot log in here."
      />
      <SizeField label="Quota" hint="Needs a prefix." />
    </Action>
  );
}

function Tokens() {
  const tokens = usePoll("GET /v1/tokens");
  return (
    <Card title="API tokens" actions={<CreateToken />}>
      <Loaded from={tokens}>
        {(list) => (
          <Table
            rows={list}
            size={10}
            id={(t) => t.name}
            empty="No tokens. Create one for each person and program."
            columns={{
              Name: (t) => t.name,
              Role: (t) => t.role,
              Volumes: ({ scope }) =>
                scope ? (
                  <>
                    {scope.prefix}*{scope.quota_bytes && <small>Up to {bytes(scope.quota_bytes)}</small>}
                  </>
                ) : (
                  "All"
                ),
              Created: (t) => <time>{date(t.created)}</time>,
              Expires: (t) => (t.expires ? <time>{date(t.expires)}</time> : "Never"),
              Actions: (t) => (
                <Action
                  label="Revoke"
                  title={`Revoke ${t.name}`}
                  kind="danger"
                  confirm={t.name}
                  submit={() => call("DELETE /v1/tokens/{token}", { token: t.name })}
                >
                  <p>The token stops working at once, and its dashboard sessions end.</p>
                </Action>
              ),
            }}
          />
        )}
      </Loaded>
    </Card>
  );
}

function KeyUse({ keys: { nodes, volumes } }: { keys: Keys }) {
  const ids = [...new Set([...nodes.flatMap((n) => n.keys ?? []), ...volumes.map((v) => v.master_key)])];
  const users = (id: string, here: boolean) =>
    volumes.filter((v) => v.master_key === id && !v.trashed && !!v.name === here).length;
  return (
    <>
      <Table
        rows={ids}
        empty="No master key is configured. Encrypted volumes need one."
        columns={{
          Key: (id) => (id ? <code>{id}</code> : "Wrapped key unreadable"),
          "On nodes": (id) =>
            nodes
              .filter((n) => n.keys?.includes(id))
              .map((n) => (
                <div key={n.node}>
                  <NodeName id={n.node} /> {n.keys?.[0] === id && "(first)"}
                </div>
              )),
          "Needed by": (id) => (
            <>
              {count(users(id, true), "volume")}
              {andTrash(volumes.filter((v) => v.master_key === id && v.trashed).length)}
              {users(id, false) > 0 && <small>and {users(id, false)} only in the bucket</small>}
            </>
          ),
        }}
      />
      {nodes.map(
        (n) =>
          n.error && (
            <Notice key={n.node}>
              <NodeName id={n.node} />: {n.error}
            </Notice>
          ),
      )}
    </>
  );
}

function MasterKeys() {
  const keys = usePoll("GET /v1/keys", {}, Infinity); // it reads the bucket
  return (
    <Card
      title="Master keys"
      actions={
        <Action label="Rotate keys" submit={() => call("POST /v1/keys/rotate")}>
          <p>
            On every node, put the new key on the first line of the key file and keep the old one below it.
          </p>
          <p>
            The rotation then wraps each volume's data key with the new key. Volumes stay in service. Archive
            the old key.
          </p>
        </Action>
      }
    >
      <Loaded from={keys}>{(k) => <KeyUse keys={k} />}</Loaded>
    </Card>
  );
}

function FormatLevel() {
  const upgrade = usePoll("GET /v1/upgrade");
  const finalize = (
    <Action
      label="Finalize"
      title="Finalize the upgrade"
      confirm="finalize"
      submit={() => call("POST /v1/upgrade/finalize")}
    >
      <p>Enable the features that need a new format. Afterwards no node can return to an earlier release.</p>
    </Action>
  );
  return (
    <Card title="Upgrade" actions={upgrade.data?.finalized === false && finalize}>
      <Loaded from={upgrade}>
        {(u) => (
          <>
            <Facts
              of={{
                Status: u.finalized ? (
                  <Status tone="ok" title="Finalized" />
                ) : (
                  <Status tone="info" title={u.ready ? "Ready to finalize" : "Some nodes are not upgraded"} />
                ),
              }}
            />
            <Details>
              <Facts
                of={{
                  "Format level": u.level,
                  "Nodes support": u.nodes.map((n) => (
                    <div key={n.id}>
                      <NodeName id={n.id} />: level {n.supported}
                    </div>
                  )),
                }}
              />
            </Details>
          </>
        )}
      </Loaded>
    </Card>
  );
}

function ExportConfig() {
  async function submit(value: Values) {
    if (value("passphrase") !== value("again")) throw new Error("the passphrases differ");
    const config = await call("POST /v1/config/export", {}, { passphrase: base64(value("passphrase")) });
    save("isergate-config.json", new Blob([JSON.stringify(config, null, 2), "\n"]));
  }
  return (
    <Action label="Export configuration" submit={submit}>
      <Field
        label="Passphrase"
        name="passphrase"
        type="password"
        autocomplete="new-password"
        hint="It encrypts the CHAP secrets. Without one, they are left out."
      />
      <Field label="Passphrase again" name="again" type="password" autocomplete="new-password" />
    </Action>
  );
}

const SupportBundle = () => (
  <Action
    label="Download bundle"
    title="Support bundle"
    submit={async () => save("isergate-support.tar.gz", await (await send("GET /v1/support-bundle")).blob())}
  >
    <p>The bundle has no secrets and no volume data. It does have the names of volumes, hosts and buckets.</p>
  </Action>
);

const TestWebhook = () => (
  <Action
    label="Send test"
    title="Test the webhook"
    submit={async (_, { show }) => {
      await call("POST /v1/webhook/test");
      show(<Notice tone="ok">The receiver accepted the message.</Notice>);
    }}
  >
    <p>Send one message to the webhook of this node.</p>
  </Action>
);

export const AdministrationPage = () => (
  <>
    <Heading title="Administration" />
    {isAdmin() ? (
      <>
        <Tokens />
        <div class="columns">
          <MasterKeys />
          <FormatLevel />
          <Card title="Configuration" actions={<ExportConfig />}>
            <p class="text">
              The bucket holds a record of the hosts, targets, schedules and volume settings, from which{" "}
              <code>isergate recovery rebuild</code> brings back a lost site. Export them to review them, or
              to copy them to another site. Also keep an export until an upgrade is finalized.
            </p>
          </Card>
          <Card title="Webhook" actions={<TestWebhook />}>
            <p class="text">
              If the configuration names a webhook, the gateway calls it when a problem opens or closes.
            </p>
          </Card>
          <Card title="Support bundle" actions={<SupportBundle />}>
            <p class="text">
              An archive of status, events, configuration and profiles, to attach to a bug report.
            </p>
          </Card>
        </div>
      </>
    ) : (
      <Empty>This page needs the role admin.</Empty>
    )}
  </>
);
