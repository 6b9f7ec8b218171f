// Commands that the pages show for pasting into a POSIX shell.

/** Makes one word of any text. */
export const quote = (text: string) =>
  /^[\w@%+:,./-]+$/.test(text) ? text : `'${text.replaceAll("'", "'\\''")}'`;

/** The host of a HOST:PORT address, without the brackets of an IPv6 address. */
export const hostOf = (address: string) => address.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1");

/** What to run on the machine that replaces a node. The login is that of a running node, for ssh. */
export function replacementCommands(node: string, login: string, address: string): string {
  if (login.startsWith("-")) throw new Error(`invalid SSH login "${login}": use HOST or USER@HOST`);
  return [
    `ssh ${quote(login)} isergate cluster token --keys | isergate init --join - --replace ${quote(node)} --address ${quote(address)}`,
    "systemctl enable --now isergate",
    "isergate status --wait 10min --check",
  ].join("\n");
}
