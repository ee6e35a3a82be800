// The linter of JavaScript. `./dev check` runs it on all files but those in .ci/unchecked-files.

import { createRequire } from "node:module";

// ./dev installs these outside of the repository, and names their folder in NODE_PATH, which `import` ignores.
const require = createRequire(import.meta.url);
const js = require("@eslint/js");
const globals = require("globals");

export default [
  js.configs.recommended,
  { files: ["server/console/**"], languageOptions: { globals: globals.browser } },
  { ignores: ["server/console/**"], languageOptions: { globals: globals.node } },
];
