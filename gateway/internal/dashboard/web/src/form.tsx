// Dialogs and their fields.
import { createContext, type ComponentChildren as Children, type InputHTMLAttributes } from "preact";
import { useContext, useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { currentLogin, messageOf } from "./api";
import { sentence } from "./format";
import { Notice } from "./ui";

export type Values = (name: string) => string;

export function valuesOf(form?: HTMLFormElement): Values {
  const data = new FormData(form);
  return (name) => String(data.get(name) ?? "");
}

/** For work that takes a while or has a result to show. */
export interface Progress {
  /** Replaces the form. The dialog then stays open until the user closes it. */
  show: (content: Children) => void;
  /** Aborted when the user stops the work or leaves the dialog. */
  stop: AbortSignal;
}

export interface ActionProps {
  label: string;
  title?: string;
  kind?: "primary" | "danger";
  admin?: boolean;
  disabled?: boolean;
  /** Text that the user must type before submitting. */
  confirm?: string;
  /** The dialog belongs to the enclosing LastingDialogs, so its result stays if the action removes its button. */
  lasting?: boolean;
  submit: (value: Values, progress: Progress) => Promise<unknown>;
  children: Children;
}

export const mayChange = () => currentLogin()?.role !== "viewer";
export const isAdmin = () => currentLogin()?.role === "admin";

const OpenLasting = createContext<((props: ActionProps) => void) | undefined>(undefined);

/** Shows the dialog of the lasting Action that was pressed last. */
export function LastingDialogs({ children }: { children: Children }) {
  const [open, setOpen] = useState<{ props: ActionProps; key: number }>();
  return (
    <OpenLasting.Provider value={(props) => setOpen({ props, key: (open?.key ?? 0) + 1 })}>
      {children}
      {open && <Dialog key={open.key} {...open.props} onClose={() => setOpen(undefined)} />}
    </OpenLasting.Provider>
  );
}

/** A button that opens a form. Users without the role for it do not see it. */
export function Action(props: ActionProps) {
  // The dialog keeps the props it was opened with, so live updates cannot change what it does.
  const [open, setOpen] = useState<ActionProps>();
  const openLasting = useContext(OpenLasting);
  const show = (props.lasting && openLasting) || setOpen;
  if (!(props.admin ? isAdmin() : mayChange())) return null;
  return (
    <>
      <button type="button" class={props.kind} disabled={props.disabled} onClick={() => show(props)}>
        {props.label}
      </button>
      {open && <Dialog {...open} onClose={() => setOpen(undefined)} />}
    </>
  );
}

/** The browser cannot point at an invalid field while it is folded away. */
function unfold(event: Event) {
  (event.target as Element).closest("details")?.setAttribute("open", "");
}

/** The form of an Action, for a caller that opens it itself. Without submit, it only shows its children. */
export function Dialog({
  label,
  title = label,
  kind,
  confirm = "",
  submit,
  children,
  onClose,
}: Omit<ActionProps, "submit"> & { submit?: ActionProps["submit"]; onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const [state, setState] = useState<{ busy?: boolean; error?: string }>({});
  const [typed, setTyped] = useState("");
  const [shown, setShown] = useState<{ content: Children }>();
  const [stopper] = useState(() => new AbortController());
  const close = () => dialog.current?.close();
  useLayoutEffect(() => {
    dialog.current?.showModal();
    return () => stopper.abort();
  }, []);
  useLayoutEffect(() => void dialog.current?.scrollTo(0, 0), [!shown]); // a long form was submitted at its end

  async function onSubmit(event: Event) {
    event.preventDefault();
    const value = valuesOf(event.currentTarget as HTMLFormElement);
    setState({ busy: true });
    let keepOpen = false;
    function show(content: Children) {
      keepOpen = true;
      setShown({ content });
    }
    try {
      await submit?.(value, { show, stop: stopper.signal });
      setState({});
      if (!keepOpen) close();
    } catch (error) {
      setState({ error: messageOf(error) });
    }
  }

  return (
    <dialog ref={dialog} aria-label={title} onClose={onClose}>
      <form onSubmit={onSubmit} onInvalidCapture={unfold}>
        <h2>{title}</h2>
        {shown ? shown.content : children}
        {confirm && !shown && (
          <Field label={`Type ${confirm} to confirm`} onInput={(e) => setTyped(e.currentTarget.value)} />
        )}
        {state.error && <Notice tone="critical">{sentence(state.error)}</Notice>}
        {shown || !submit ? (
          <div class="actions">
            <button type="button" key={state.busy} onClick={state.busy ? () => stopper.abort() : close}>
              {state.busy ? "Stop" : "Close"}
            </button>
          </div>
        ) : (
          <div class="actions">
            <button type="button" onClick={close}>
              {state.busy ? "Close" : "Cancel"}
            </button>
            <button class={kind ?? "primary"} disabled={state.busy || typed !== confirm}>
              {state.busy ? "Working…" : label}
            </button>
          </div>
        )}
      </form>
    </dialog>
  );
}

export function Field({
  label,
  hint,
  suggestions,
  ...input
}: { label: string; hint?: string; suggestions?: string[] } & InputHTMLAttributes<HTMLInputElement>) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <input
        id={id}
        autocomplete="off"
        autocapitalize="off"
        spellcheck={false}
        aria-describedby={hint && `${id}-hint`}
        list={suggestions && `${id}-list`}
        {...input}
      />
      {suggestions && (
        <datalist id={`${id}-list`}>
          {suggestions.map((s) => (
            <option key={s} value={s} />
          ))}
        </datalist>
      )}
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

export function Lines({
  label,
  name,
  hint,
  initial,
}: {
  label: string;
  name: string;
  hint: string;
  initial?: string;
}) {
  const id = useId();
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <textarea
        id={id}
        name={name}
        rows={5}
        spellcheck={false}
        aria-describedby={`${id}-hint`}
        defaultValue={initial}
      />
      <small id={`${id}-hint`}>{hint}</small>
    </div>
  );
}

export function Select({
  label,
  name,
  options,
  initial = "",
  required,
  hint,
  onChange,
}: {
  label: string;
  name: string;
  /** The text of each value. A list keeps its order even if values look like numbers. */
  options: Record<string, string> | [string, string][];
  initial?: string;
  required?: boolean;
  hint?: string;
  onChange?: (value: string) => void;
}) {
  const id = useId();
  const [value, setValue] = useState(initial);
  function change(chosen: string) {
    setValue(chosen);
    onChange?.(chosen);
  }
  return (
    <div class="field">
      <label for={id}>{label}</label>
      <select
        id={id}
        name={name}
        value={value}
        required={required}
        aria-describedby={hint && `${id}-hint`}
        onChange={(e) => change(e.currentTarget.value)}
      >
        {(Array.isArray(options) ? options : Object.entries(options)).map(([key, text]) => (
          <option key={key} value={key}>
            {text}
          </option>
        ))}
      </select>
      {hint && <small id={`${id}-hint`}>{hint}</small>}
    </div>
  );
}

/** A choice among a few options that each need a sentence. */
export const Choice = ({
  label,
  name,
  options,
  initial,
  onChange,
}: {
  label: string;
  name: string;
  options: { value: string; label: string; hint: string }[];
  initial?: string;
  onChange?: (value: string) => void;
}) => (
  <fieldset class="choice">
    <legend>{label}</legend>
    {options.map((o) => (
      <label key={o.value}>
        <input
          type="radio"
          name={name}
          value={o.value}
          defaultChecked={o.value === initial}
          onChange={() => onChange?.(o.value)}
        />
        <b>{o.label}</b>
        <small>{o.hint}</small>
      </label>
    ))}
  </fieldset>
);

/** The value of a datetime-local input. */
const localTime = (ms: number) =>
  new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

export const TimeField = ({ initial }: { initial: number }) => (
  <Field
    label="Time"
    name="at"
    type="datetime-local"
    step={1}
    required
    defaultValue={localTime(initial)}
    hint="In this browser's time zone. The last state up to this time is used."
  />
);

/** The time in a form's TimeField. Unchanged, it is exact, also in an hour that daylight saving repeats. */
export const timeOf = (value: Values, initial: number) =>
  new Date(Date.parse(value("at")) === Date.parse(localTime(initial)) ? initial : value("at")).toISOString();

const units = { 20: "MiB", 30: "GiB", 40: "TiB" };

export const SizeField = ({
  label,
  hint,
  required,
  unitOf = 2 ** 30,
}: {
  label: string;
  hint?: string;
  required?: boolean;
  /** The field starts with the unit in which this size is shown. */
  unitOf?: number;
}) => (
  <div class="pair">
    <Field label={label} hint={hint} name="size" type="number" min={0.001} step="any" required={required} />
    <Select
      label="Unit"
      name="unit"
      options={units}
      initial={unitOf < 2 ** 30 ? "20" : unitOf < 2 ** 40 ? "30" : "40"}
    />
  </div>
);

/** The bytes in a form's SizeField, rounded up to whole MiB, or null if it is empty. */
export const sizeOf = (value: Values) =>
  value("size") ? Math.ceil(Number(value("size")) * 2 ** (Number(value("unit")) - 20)) * 2 ** 20 : undefined;
