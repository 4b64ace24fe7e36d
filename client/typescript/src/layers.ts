// A map that never changes, and shares most of its entries with the one that it was made from.

import type { KeyValue, WatchEvent } from './records.js';

/** Each layer is more than this many times as large as the next newer one, so a million keys need at most seven. */
const GROWTH = 8;

/** A key without a record was deleted. The oldest layer has no such keys. */
type Layer = ReadonlyMap<string, KeyValue | undefined>;

/** The records of a mirror, as layers of changes. */
export class Layers {
  /** The newest one comes first. */
  readonly #layers: readonly Layer[];

  constructor(layers: readonly Layer[] = []) {
    this.#layers = layers;
  }

  get(key: string): KeyValue | undefined {
    return this.#layers.find(layer => layer.has(key))?.get(key);
  }

  /** Returns the state after these events. On average, that copies a few dozen entries for each. */
  with(events: readonly WatchEvent[]): Layers {
    const older = [...this.#layers];
    let newest = new Map<string, KeyValue | undefined>();
    for (const { key, record } of events) newest.set(key, record);
    while (older[0] && older[0].size <= newest.size * GROWTH) {
      const merged = new Map(older.shift());
      for (const [key, record] of newest) merged.set(key, record);
      newest = merged;
    }
    if (older.length === 0) for (const [key, record] of newest) if (!record) newest.delete(key);
    return new Layers([newest, ...older]);
  }

  /** Returns a copy of all records. */
  toMap(): Map<string, KeyValue> {
    const records = new Map<string, KeyValue>();
    for (const layer of [...this.#layers].reverse()) {
      for (const [key, record] of layer) {
        if (record) records.set(key, record);
        else records.delete(key);
      }
    }
    return records;
  }
}
