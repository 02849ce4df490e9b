// Adds `String.prototype.normalize`. The package defines that method, but is slow even for text that needs no change.
import "unorm";
import { define } from "../runtime/hooks.ts";

const ofPackage = String.prototype.normalize;
define(String.prototype, "normalize", function normalize(this: string, form = "NFC"): string {
  return /^[ -~]*$/.test(this) && /^NFK?[CD]$/.test(form) ? `${this}` : ofPackage.call(this, form);
});
