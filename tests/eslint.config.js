import js from "@eslint/js"

export default [
  // Not linted. Do not add to this list.
  {
    ignores: [
      "clients/{browser,end,fetch,pipelined,readers,tail,typescript}.js",
      "conformance/{fetch,openapi,suite.test,vitest.config}.js",
    ],
  },
  js.configs.recommended,
  {
    languageOptions: {
      // The scripts run on the same Node as ESLint.
      globals: Object.fromEntries(Object.getOwnPropertyNames(globalThis).map((name) => [name, "readonly"])),
    },
    rules: { eqeqeq: "error", "no-var": "error", "prefer-const": "error" },
  },
]
