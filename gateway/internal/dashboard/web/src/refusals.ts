// The gateway's refusals advise flags of the command line. These are the same choices in a dialog.

const choices: [RegExp, string][] = [
  [/repeat the command with --released/, "confirm here that the disk is released"],
  [/(has the disk mounted), and repeat with --ignore-offline/, "$1, and confirm that here"],
  [/or --rename if it is the same machine/, "or use that host if it is the same machine"],
  [/run "isergate host set \S+ --(kind|transport) \S+"/, "choose Change on the page Hosts"],
  [/use --transport tcp/, "choose TCP"],
  [/use --transport iser/, "choose iSER"],
];

export const withoutFlags = (message: string) =>
  choices.reduce((text, [flag, choice]) => text.replace(flag, choice), message);
