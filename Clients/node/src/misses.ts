// `{ if: entry?.revision }` has no revision if the key was missing. But programs also pass `if: undefined` on to mean
// no condition, so it cannot be an error.

import type { ConditionalOptions } from "./options";

const MAX_MISSES = 10_000;
let hasWarned = false;

/** The keys that `entry` has recently found missing, and that the client has neither found nor written since. */
export class Misses {
  /** The number of the latest miss of each key. */
  private readonly keys = new Map<string, number>();
  private count = 0;

  note(map: string, key: string): void {
    const name = `${map}/${key}`;
    this.keys.delete(name);
    this.keys.set(name, ++this.count);
    if (this.keys.size > MAX_MISSES) this.keys.delete(this.keys.keys().next().value);
  }

  noteFound(map: string, key: string): void {
    if (this.keys.size > 0) this.keys.delete(`${map}/${key}`);
  }

  /** Returns whether the key was missing. It stays so for this turn, in which other callers may act on their misses. */
  noteWrite(map: string, key: string): boolean {
    if (this.keys.size === 0) return false;
    const name = `${map}/${key}`;
    const miss = this.keys.get(name);
    if (miss !== undefined) setImmediate(() => this.keys.get(name) === miss && this.keys.delete(name));
    return miss !== undefined;
  }

  /** Takes the options of a write, and turns `if: undefined` into `if: "absent"` for such a key. */
  resolve<Options extends ConditionalOptions | undefined>(map: string, key: string, options: Options): Options {
    if (!this.noteWrite(map, key)) return options;
    if (!options || typeof options !== "object" || options.if !== undefined || !("if" in options)) return options;
    if (!hasWarned) {
      hasWarned = true;
      const message = 'if: undefined counts as "absent" for a missing entry. Write if: entry?.revision ?? "absent".';
      process.emitWarning(message, "DeprecationWarning", "KVD_UNDEFINED_CONDITION");
    }
    return { ...options, if: "absent" };
  }
}
