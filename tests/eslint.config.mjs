import js from "@eslint/js";
import globals from "globals";

export default [
  // This file predates the check and is exempt from it.
  { ignores: ["**/kafkajs.test.js"] },
  js.configs.recommended,
  { languageOptions: { globals: globals.node } },
];
