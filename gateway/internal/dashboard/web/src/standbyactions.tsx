// The actions that change the site's role. Overriding a refusal takes the command line.
import { call } from "./api";
import { Action, Field, type Progress, type Values } from "./form";
import { andTrash, count, sentence } from "./format";
import type { Promoted } from "./types";
import { Notice } from "./ui";

const notices = (texts: string[]) => texts.map((text) => <Notice key={text}>{sentence(text)}.</Notice>);

function summary(p: Promoted) {
  if (p.dry_run)
    return `Nothing was changed. A promotion has ${count(p.obstacles?.length ?? 0, "obstacle")}.`;
  if (p.failed)
    return `The promotion is unfinished: ${count(p.failed, "volume")} failed. Remove the causes and repeat it.`;
  const all = p.volumes ?? [];
  const trashed = all.filter((v) => v.trashed).length;
  return `Took over ${count(all.length - trashed, "volume")}${andTrash(trashed)}. ${p.lossless ? "No write was lost." : "Recent writes may be lost."}`;
}

const promote =
  (dry_run: boolean) =>
  async (_: Values, { show }: Progress) => {
    const p = await call("POST /v1/standby/promote", {}, { dry_run });
    const errors = (p.volumes ?? []).filter((v) => v.error).map((v) => `volume ${v.name}: ${v.error}`);
    show(
      <>
        <p>{summary(p)}</p>
        {notices([...(p.obstacles ?? []), ...errors, ...(p.warnings ?? [])])}
      </>,
    );
  };

async function handOver(value: Values, { show }: Progress) {
  const { warnings } = await call("POST /v1/standby/handover", {}, { to: value("to") });
  show(
    <>
      <p>The volumes are handed over. Now promote the standby site.</p>
      {notices(warnings)}
    </>,
  );
}

/** Actions are disabled rather than removed, so that a dialog outlasts the change of role. */
export function StandbyActions({ role }: { role?: string }) {
  const only = (...roles: string[]) => ({ admin: true, disabled: !roles.includes(role || "none") });
  return (
    <>
      <Action {...only("none")} label="Publish" submit={() => call("POST /v1/standby/publish", {}, {})}>
        <p>Publishes this site's configuration and progress in its buckets, for a standby site to follow.</p>
      </Action>
      <Action
        {...only("none")}
        label="Follow"
        submit={(value) => call("POST /v1/standby/follow", {}, { url: value("url") })}
      >
        <Field label="Bucket URL" name="url" hint="The active site's bucket, or a mirror of it." required />
      </Action>
      <Action {...only("following")} label="Rehearse" title="Rehearse a promotion" submit={promote(true)}>
        <p>Lists what would stop a promotion. The active site is not affected.</p>
      </Action>
      <Action
        {...only("following", "promoting")}
        kind="danger"
        label="Promote"
        confirm="promote"
        submit={promote(false)}
      >
        <p>
          Takes all volumes and targets over. Without a handover, writes that have not reached the bucket are
          lost.
        </p>
      </Action>
      <Action
        {...only("publishing", "handing_over")}
        kind="danger"
        label="Hand over"
        confirm="hand over"
        submit={handOver}
      >
        <p>Uploads all writes, and stops serving all volumes and targets. Disconnect the hosts first.</p>
        <Field
          label="Mirror that the standby follows"
          name="to"
          hint="Leave empty if it follows the bucket."
        />
      </Action>
      <Action
        {...only("publishing", "following")}
        kind="danger"
        label="End role"
        confirm="end"
        submit={() => call("DELETE /v1/standby")}
      >
        <p>Stops publishing or following. The standby is then no longer ready to take over.</p>
      </Action>
    </>
  );
}
