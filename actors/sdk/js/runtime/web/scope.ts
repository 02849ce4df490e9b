// The members of the global object that report errors and describe the runtime.
import { define, hooks } from "../hooks.ts";
import { EventTarget, addHandlerAttribute, dispatch, eventClass, hasListeners } from "./events.ts";

const scope = globalThis as unknown as EventTarget;
const ErrorEvent = eventClass("ErrorEvent", { message: "", filename: "", lineno: 0, colno: 0, error: undefined });
const PromiseRejectionEvent = eventClass("PromiseRejectionEvent", { promise: undefined, reason: undefined });

let isReporting = false;

hooks.reportUncaught = (error) => {
  if (isReporting) return hooks.report(error);
  isReporting = true;
  const message = `Uncaught ${error instanceof Error ? error : hooks.describe(error)}`;
  const isUnhandled = dispatch(scope, new ErrorEvent("error", { cancelable: true, message, error }), true);
  isReporting = false;
  if (isUnhandled) hooks.report(error);
};

/** Tells the listeners for `unhandledrejection`, and returns whether the rejection should still be logged. */
export function announceRejection(promise: Promise<unknown>, reason: unknown): boolean {
  const announce = (type: string) =>
    dispatch(scope, new PromiseRejectionEvent(type, { cancelable: true, promise, reason }), true);
  const isLogged = announce("unhandledrejection");
  // Both `then` and `await` read this property.
  const get = () => (
    Reflect.deleteProperty(promise, "constructor"),
    setTimeout(announce, 0, "rejectionhandled"),
    promise.constructor
  );
  if (hasListeners(scope, "rejectionhandled"))
    Reflect.defineProperty(promise, "constructor", { configurable: true, get });
  return isLogged;
}

for (const type of ["error", "unhandledrejection", "rejectionhandled"]) addHandlerAttribute(scope, type);
define(globalThis, "reportError", (error: unknown) => hooks.reportUncaught(error));
define(globalThis, "navigator", { userAgent: "Weft" });

const queueJob = hooks.queueJob;
define(globalThis, "queueMicrotask", function queueMicrotask(job: () => void): void {
  if (typeof job !== "function") throw new TypeError("queueMicrotask needs a function");
  queueJob(() => {
    try {
      job();
    } catch (error) {
      hooks.reportUncaught(error);
      if (hooks.isBuilding)
        hooks.finishers.push(() => {
          throw error;
        });
    }
  });
});
