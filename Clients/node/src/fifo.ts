/** A first-in, first-out queue whose operations take constant amortized time. */
export class Fifo<T> {
  private items: (T | undefined)[] = [];
  private start = 0;

  get size(): number {
    return this.items.length - this.start;
  }

  push(item: T): void {
    this.items.push(item);
  }

  /** The queue must not be empty. */
  shift(): T {
    const item = this.items[this.start] as T;
    this.items[this.start++] = undefined;
    if (2 * this.start >= this.items.length) [this.items, this.start] = [this.items.slice(this.start), 0];
    return item;
  }

  takeAll(): T[] {
    const all = this.items.slice(this.start) as T[];
    [this.items, this.start] = [[], 0];
    return all;
  }
}
