// Replaces the package uid within Nest. The original draws its ids from a pool, which requests must not share.
import { hooks } from "../runtime/hooks.ts";
import { nextSharedRandom } from "../runtime/start-up.ts";

export function uid(len = 11): string {
  // The ids that Nest takes while it starts name its modules and decorators.
  const random = hooks.isBuilding || hooks.isStarting ? nextSharedRandom : Math.random;
  return Array.from({ length: len }, () => Math.floor(random() * 16).toString(16)).join("");
}
