// The site's mirrors, with the actions on them.
import { call } from "./api";
import { Action, Field, Select, type Progress, type Values } from "./form";
import { count, duration, number, readableURLs } from "./format";
import { usePoll } from "./live";
import { lag, State } from "./mirrors";
import type { Mirror } from "./types";
import { Card, Loaded, Table } from "./ui";

const day = 86_400;

const settingsOf = (value: Values) => ({
  ...(value("days") && { delete_after_seconds: Number(value("days")) * day }),
  ...((value("key") || value("secret")) && {
    credentials: { access_key_id: value("key"), secret_access_key: value("secret") },
  }),
});

const Settings = ({ hint }: { hint: string }) => (
  <>
    <Field label="Days to keep deleted objects" name="days" type="number" min={0} step="any" hint={hint} />
    <Field label="Access key ID" name="key" hint={hint} />
    <Field label="Secret access key" name="secret" type="password" />
  </>
);

const encryptions = {
  "": "Bucket's default",
  AES256: "SSE-S3 (AES256)",
  "aws:kms": "SSE-KMS (aws:kms)",
  "aws:kms:dsse": "DSSE-KMS (aws:kms:dsse)",
};

const Add = () => (
  <Action
    admin
    label="Add mirror"
    submit={(value) =>
      call(
        "POST /v1/mirrors",
        {},
        {
          name: value("name"),
          url: value("url"),
          sse: value("sse") || undefined,
          sse_kms_key_id: value("kms").trim() || undefined,
          storage_class: value("class").trim() || undefined,
          ...settingsOf(value),
        },
      )
    }
  >
    <Field label="Name" name="name" required />
    <Field label="Bucket URL" name="url" placeholder="s3://bucket/prefix" required />
    <Settings hint="Leave empty for the default." />
    <div class="pair">
      <Select label="Server-side encryption" name="sse" options={encryptions} />
      <Field label="Storage class" name="class" placeholder="Default" />
    </div>
    <Field label="KMS key" name="kms" hint="ID, alias or ARN, for SSE-KMS and DSSE-KMS. Optional." />
  </Action>
);

function Actions({ mirror: { name } }: { mirror: Mirror }) {
  async function verify(_: Values, { show }: Progress) {
    const { verified } = await call("POST /v1/mirrors/{mirror}/wait", { mirror: name }, { verify: true });
    show(
      <p>
        The mirror is current.{" "}
        {verified &&
          `Read ${count(verified.objects, "object")}, and repaired ${number(verified.replaced + verified.copied)}.`}
      </p>,
    );
  }
  return (
    <div class="actions">
      <Action label="Verify" title={`Verify mirror ${name}`} submit={verify}>
        <p>Downloads every object of the mirror, and replaces those that are missing or corrupt.</p>
      </Action>
      <Action
        admin
        label="Change"
        title={`Change mirror ${name}`}
        submit={(value) => call("PATCH /v1/mirrors/{mirror}", { mirror: name }, settingsOf(value))}
      >
        <Settings hint="Leave empty to keep the setting." />
      </Action>
      <Action
        admin
        kind="danger"
        label="Switch"
        title={`Switch to mirror ${name}`}
        confirm={name}
        submit={(value) =>
          call("POST /v1/mirrors/{mirror}/switch", { mirror: name }, { allow_loss: !!value("loss") })
        }
      >
        <p>The mirror replaces its source as the bucket of the volumes. Use this when the source is lost.</p>
        <Select
          label="If the mirror lacks data"
          name="loss"
          options={{ "": "Refuse", allow: "Accept the loss" }}
        />
      </Action>
      <Action
        admin
        kind="danger"
        label="Remove"
        title={`Remove mirror ${name}`}
        confirm={name}
        submit={() => call("DELETE /v1/mirrors/{mirror}", { mirror: name })}
      >
        <p>The mirror keeps its objects, but is no longer updated. A standby that follows it falls behind.</p>
      </Action>
    </div>
  );
}

export const Mirrors = () => (
  <Card title="Mirrors" actions={<Add />}>
    <Loaded from={usePoll("GET /v1/mirrors")}>
      {(mirrors) => (
        <>
          <Table
            rows={mirrors}
            id={(m) => m.name}
            empty="No mirror protects the volumes against the loss of their bucket."
            columns={{
              Mirror: (m) => <span title={readableURLs(m.url)}>{m.name}</span>,
              State: (m) => <State state={m.state} />,
              "Current volumes": (m) =>
                `${number(m.volumes_current - (m.trashed_current ?? 0))} of ${number(m.volumes - (m.trashed ?? 0))}`,
              "Behind the bucket": lag,
              "Deletes after": (m) => duration(m.delete_after_seconds),
              "": (m) => <Actions mirror={m} />,
            }}
          />
          {mirrors.map(
            (m) =>
              m.error && (
                <p key={m.name} class="footnote">
                  Mirror {m.name}: {m.error}.
                </p>
              ),
          )}
        </>
      )}
    </Loaded>
  </Card>
);
