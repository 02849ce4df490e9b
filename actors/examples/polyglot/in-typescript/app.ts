export const inTypescript: typeof import('app:actors/in-typescript') = {
  visit: (path) => `${path}, TypeScript`,
};
