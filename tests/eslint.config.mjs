import js from "@eslint/js";
import globals from "globals";

export default [
  // This file predates the check and is exempt from it.
  { ignores: ["**/kafkajs.test.js"] },
  { ignores: ["crates/console/assets/vendor/"] },
  js.configs.recommended,
  { files: ["tests/**", "deploy/packages/**"], languageOptions: { globals: globals.node } },
  { files: ["crates/console/assets/**"], languageOptions: { globals: { ...globals.browser, uPlot: "readonly" } } },
];
