// The rules for the checks and for the console's modules. Paths begin at the repository's root.

import js from "@eslint/js";
import globals from "globals";

const MARKUP = "/^(innerHTML|outerHTML|insertAdjacentHTML|dangerouslySetInnerHTML)$/";

export default [
  { ignores: ["broker/http/src/console/vendor/"] },
  js.configs.recommended,
  {
    rules: {
      eqeqeq: "error",
      "max-len": ["error", 120],
      "max-lines": ["error", 500],
      "max-lines-per-function": ["error", 70],
      "no-restricted-syntax": ["error", { selector: `Identifier[name=${MARKUP}]`, message: "Text must stay text." }],
      "no-unused-vars": ["error", { ignoreRestSiblings: true }],
      "no-var": "error",
      "prefer-const": "error",
    },
  },
  { files: ["broker/http/src/console/**"], languageOptions: { globals: globals.browser } },
  { files: ["packaging/npm/*.js"], languageOptions: { sourceType: "commonjs", globals: globals.node } },
  // Some functions of the console's check run in the page.
  { files: ["testing/checks/**"], languageOptions: { globals: { ...globals.node, ...globals.browser } } },
];
