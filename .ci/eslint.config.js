// Patterns are relative to the repository's root, where ESLint must run.
import js from "@eslint/js"
import { defineConfig } from "eslint/config"
import { dirname } from "node:path"
import typescript from "typescript-eslint"

const markup = "/^(dangerouslySetInnerHTML|innerHTML|outerHTML|insertAdjacentHTML|setHTMLUnsafe|srcdoc)$/"

export default defineConfig(
  { ignores: ["**/dist", "guest/sdk-typescript/build"] },
  // Not linted. Do not add to this list.
  {
    ignores: [
      "tests/clients/{browser,end,fetch,pipelined,readers,tail,typescript}.js",
      "tests/conformance/{fetch,openapi,suite.test,vitest.config}.js",
    ],
  },
  js.configs.recommended,
  { rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" } },
  {
    files: ["**/*.{js,cjs,mjs}"],
    languageOptions: {
      // The scripts run on the same Node as ESLint.
      globals: Object.fromEntries(Object.getOwnPropertyNames(globalThis).map((name) => [name, "readonly"])),
    },
  },
  {
    files: ["{docs,host}/**/src/**/*.{ts,tsx}"],
    extends: [typescript.configs.strictTypeChecked],
    languageOptions: { parserOptions: { projectService: true, tsconfigRootDir: dirname(import.meta.dirname) } },
    rules: {
      "no-restricted-syntax": [
        "error",
        {
          selector: `Identifier[name=${markup}], JSXIdentifier[name=${markup}], Literal[value=${markup}]`,
          message: "Render data as text, never as markup.",
        },
      ],
      "@typescript-eslint/no-confusing-void-expression": ["error", { ignoreArrowShorthand: true }],
    },
  },
  {
    files: ["host/**/src/**/*.{ts,tsx}"],
    rules: { "@typescript-eslint/restrict-template-expressions": ["error", { allowNumber: true }] },
  },
)
