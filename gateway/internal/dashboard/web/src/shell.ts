// Commands that the pages show for pasting into a POSIX shell.

/** Makes one word of any text. */
export const quote = (text: string) =>
  /^[\w@%+:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** The host of a HOST:PORT address, without the brackets of an IPv6 address. */
export const hostOf = (address: string) => address.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1");

/**
 * What to run on a machine that joins the cluster. The login is that of a running node, for ssh.
 * The commands form one list, so a failed join starts nothing, and ssh cannot swallow pasted lines.
 */
export function joinCommands(login: string, flags: string[]): string {
  if (login.startsWith("-")) throw new Error(`invalid SSH login "${login}": use HOST or USER@HOST`);
  const replaces = flags.includes("--replace"); // a machine with a new disk may be running the service
  return [
    ...(replaces ? ["systemctl stop isergate"] : []),
    `ssh ${quote(login)} isergate cluster token --keys | isergate init --join - ${flags.map(quote).join(" ")}`,
    "systemctl enable --now isergate",
    "isergate status --wait 1h --ready",
  ].join(" &&\n");
}
