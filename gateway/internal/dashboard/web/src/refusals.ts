// The gateway's refusals advise flags of the command line. These are the same choices in a dialog.

export const choices: [RegExp, string][] = [
  [/repeat the command with --released/, "confirm here that the disk is released"],
  [/(cannot tell whether a host uses .*), and repeat with --ignore-offline/, "$1, and confirm that here"],
  [/or --rename if it is the same machine/, "or use that host if it is the same machine"],
  [/run "isergate host set \S+ --\S+ \S+"/, "choose Change on the page Hosts"],
  [/use --transport ([^\s,]+)/, "choose the transport $1"],
];

export const withoutFlags = (message: string) =>
  choices.reduce((text, [flag, choice]) => text.replace(flag, choice), message);
