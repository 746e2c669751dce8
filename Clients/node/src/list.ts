export interface Linked<T> {
  previous: T | undefined;
  next: T | undefined;
}

/**
 * An intrusive list for short-lived items. In V8, the discarded tables of a `Set` refer to their successors. Once one
 * of them is in the old generation, later items survive until a full collection.
 */
export class List<T extends Linked<T>> {
  size = 0;
  private last: T | undefined = undefined;

  add(item: T): void {
    item.previous = this.last;
    if (this.last !== undefined) this.last.next = item;
    this.last = item;
    this.size++;
  }

  has(item: T): boolean {
    return item.next !== undefined || item === this.last;
  }

  delete(item: T): void {
    if (!this.has(item)) return;
    const { previous, next } = item;
    if (previous !== undefined) previous.next = next;
    if (next !== undefined) next.previous = previous;
    else this.last = previous;
    item.previous = item.next = undefined;
    this.size--;
  }

  /** Yields the oldest item first. Any item may be deleted meanwhile. Items that are added meanwhile are omitted. */
  *[Symbol.iterator](): Generator<T, void> {
    const items: T[] = [];
    for (let item = this.last; item !== undefined; item = item.previous) items.push(item);
    for (const item of items.reverse()) if (this.has(item)) yield item;
  }
}
