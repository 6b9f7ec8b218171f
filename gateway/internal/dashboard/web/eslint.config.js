import js from "@eslint/js";
import ts from "typescript-eslint";

export default [
  { ignores: ["generated"] },
  js.configs.recommended,
  ...ts.configs.strict,
  {
    rules: {
      eqeqeq: ["error", "smart"],
      "no-restricted-syntax": [
        "error",
        {
          selector: "[name=/^(dangerouslySetInnerHTML|innerHTML|outerHTML|insertAdjacentHTML)$/]",
          message: "Labels, aliases and error messages are untrusted: render text, never markup.",
        },
      ],
    },
  },
];
