import js from "@eslint/js";
import globals from "globals";

const CONSOLE = "core/admin/console/**";

export default [
  // Scripts without an extension.
  { files: ["**/!(*.*)"] },
  js.configs.recommended,
  { files: [CONSOLE], languageOptions: { globals: globals.browser } },
  // Tests in a browser pass functions to its pages.
  { files: ["testdata/**"], languageOptions: { globals: globals.browser } },
  { ignores: [CONSOLE], languageOptions: { globals: globals.node } },
];
