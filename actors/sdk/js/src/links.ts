import { CallTargetInterface, setLinkName } from "wasmcloud:bus/lattice@2.0.1";

function select(name: string, interfaces: readonly string[]): void {
  const parts = interfaces.map((text) => text.split(/[:/]/) as [string, string, string]);
  setLinkName(
    name,
    parts.map((names) => new CallTargetInterface(...names)),
  );
}

/** A link that the manifest names, such as `wasi:keyvalue#sessions`. */
export class Link {
  readonly name: string;

  constructor(name: string) {
    this.name = name;
  }

  /** Runs `action` while `interfaces`, such as `app:actors/mail`, lead to this link. `action` must not be async. */
  use<T>(interfaces: readonly string[], action: () => T): T {
    select(this.name, interfaces);
    try {
      return action();
    } finally {
      select("default", interfaces);
    }
  }
}

/** Names a link for the other modules of the SDK, as in `kv.open("default", link("sessions"))`. */
export const link = (name: string): Link => new Link(name);
