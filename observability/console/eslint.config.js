import js from "@eslint/js";

export default [
  { ignores: ["src/vendor"] },
  js.configs.recommended,
  {
    rules: {
      // tsc checks names.
      "no-undef": "off",
      // Only templates may create markup, so that strings from users and guests are never interpreted as HTML.
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property })),
      ],
    },
  },
];
