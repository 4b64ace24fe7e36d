// Watches: streams of whole revisions that continue after the failure of a node.

import { Attempts, Failure, failureOf } from './attempts.js';
import { isError, parse, type RecordJson } from './documents.js';
import { AccessDenied } from './errors.js';
import { keyOf, KeyValue, serializable, type Batch, type WatchEvent } from './records.js';
import type { Query, Request, Transport } from './transport.js';

const PROGRESS_MS = 1000;
const SILENCE_MS = 5000;

/** Yields each revision, and empty batches as signs of life. The time-out applies only to the first batch. */
export async function* batches(
  transport: Transport,
  query: Query,
  timeoutMs: number,
  signal: AbortSignal,
): AsyncGenerator<Batch, never> {
  const request: Request = { method: 'GET', path: '/v1/watch', query: { ...query, progress_ms: PROGRESS_MS }, signal };
  let attempts = new Attempts(transport, timeoutMs);
  for (;;) {
    const { route } = attempts.begin();
    const silenceMs = Math.min(SILENCE_MS, Math.max(timeoutMs / 2, 2 * PROGRESS_MS));
    let count = 0;
    try {
      for await (const [id, batch] of read(transport.send(route, request, silenceMs, true))) {
        request.lastEventId = id;
        // A node that fails right after its first batch must not reset the pauses.
        if (++count === 2 || timeoutMs < Infinity) {
          attempts.succeeded(request);
          attempts = new Attempts(transport, (timeoutMs = Infinity));
        }
        yield batch;
        signal.throwIfAborted();
      }
      throw new Failure('the node has ended the watch');
    } catch (error) {
      await attempts.failed(route, error, request);
    }
  }
}

/** Groups server-sent events. Only the last event of a revision or snapshot has an id. */
async function* read(chunks: AsyncIterable<Buffer>): AsyncGenerator<[string, Batch]> {
  const decoder = new TextDecoder();
  let events: WatchEvent[] = [];
  let rest = '';
  for await (const chunk of chunks) {
    rest += decoder.decode(chunk, { stream: true });
    // A large value arrives in many chunks, and each search would copy all of them.
    if (!chunk.includes('\n')) continue;
    const blocks = rest.split('\n\n');
    rest = blocks.pop() ?? '';
    for (const block of blocks) {
      const lines = block.split('\n');
      const field = (start: string) => lines.find(line => line.startsWith(start))?.slice(start.length);
      const [name, id, data] = [field('event: '), field('id: '), parse(field('data: ') ?? '{}')];
      if (isError(data)) {
        const error = failureOf(data);
        // The token file may have a new token by now.
        throw error instanceof AccessDenied ? new Failure(error.message, { code: error.code }) : error;
      }
      if (name === 'put' || name === 'delete') {
        const json = data as RecordJson;
        events.push({ key: keyOf(json), record: name === 'put' ? new KeyValue(json) : undefined });
      }
      if (id !== undefined) {
        const revision = BigInt(id.slice(id.indexOf('.') + 1));
        yield [id, serializable({ revision, events, isSnapshot: name === 'snapshot_end' })];
        events = [];
      }
    }
  }
}

/** The end of a watch or mirror: by one of the outer signals, or by `close`. */
export class Ending extends AbortController {
  isClosed = false;

  constructor(...outer: (AbortSignal | undefined)[]) {
    super();
    for (const signal of outer) signal?.throwIfAborted();
    for (const signal of outer) {
      const abort = () => this.abort(signal?.reason);
      signal?.addEventListener('abort', abort);
      this.signal.addEventListener('abort', () => signal?.removeEventListener('abort', abort));
    }
  }

  close(): void {
    this.isClosed = !this.signal.aborted || this.isClosed;
    this.abort();
  }
}

/** The changes of some keys. Leaving its `for await` loop closes it. */
export class Watch implements AsyncIterable<Batch>, Disposable {
  readonly #ending: Ending;
  readonly #batches: AsyncGenerator<Batch, void>;

  private constructor(ending: Ending, first: Batch, later: AsyncGenerator<Batch, never>) {
    this.#ending = ending;
    this.#batches = this.#changes(first, later);
  }

  /** @internal */
  static async open(transport: Transport, query: Query, signal: AbortSignal | undefined): Promise<Watch> {
    const ending = new Ending(signal, transport.closed);
    const stream = batches(transport, query, transport.timeoutMs, ending.signal);
    try {
      return new Watch(ending, (await stream.next()).value, stream);
    } catch (error) {
      ending.close();
      throw error;
    }
  }

  /** Yields one batch for each revision that changes the keys. */
  [Symbol.asyncIterator](): AsyncGenerator<Batch, void> {
    return this.#batches;
  }

  /** Ends the watch and its iterator. */
  close(): void {
    this.#ending.close();
  }

  [Symbol.dispose](): void {
    this.close();
  }

  async *#changes(first: Batch, later: AsyncGenerator<Batch, never>): AsyncGenerator<Batch, void> {
    try {
      for (let batch = first; ; batch = (await later.next()).value) {
        if (batch.events.length > 0 || batch.isSnapshot) yield batch;
      }
    } catch (error) {
      if (!this.#ending.isClosed) throw error;
    } finally {
      this.close();
    }
  }
}
