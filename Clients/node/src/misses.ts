// `{ if: entry?.revision }` has no revision if the key was missing. But programs also pass `if: undefined` on to mean
// no condition, so it cannot be an error.

import type { ConditionalOptions } from "./options";

const MAX_MISSES = 10_000;
let hasWarned = false;

/** The keys that `entry` has recently found missing. */
export class Misses {
  private readonly keys = new Set<string>();

  note(map: string, key: string): void {
    const name = `${map}/${key}`;
    this.keys.delete(name);
    this.keys.add(name);
    if (this.keys.size > MAX_MISSES) this.keys.delete(this.keys.values().next().value);
  }

  /** Turns `if: undefined` into `if: "absent"` for such a key. */
  resolve<Options extends ConditionalOptions | undefined>(map: string, key: string, options: Options): Options {
    if (!options || typeof options !== "object" || options.if !== undefined || !("if" in options)) return options;
    if (!this.keys.has(`${map}/${key}`)) return options;
    if (!hasWarned) {
      hasWarned = true;
      const message = 'if: undefined counts as "absent" for a missing entry. Write if: entry?.revision ?? "absent".';
      process.emitWarning(message, "DeprecationWarning", "KVD_UNDEFINED_CONDITION");
    }
    return { ...options, if: "absent" };
  }
}
