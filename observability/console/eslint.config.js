import js from "@eslint/js";

export default [
  { ignores: ["src/vendor"] },
  js.configs.recommended,
  {
    rules: {
      // tsc checks names.
      "no-undef": "off",
      // Text of users and guests stays text: only templates make markup.
      "no-restricted-properties": [
        "error",
        ...["innerHTML", "outerHTML", "insertAdjacentHTML"].map((property) => ({ property })),
      ],
    },
  },
];
