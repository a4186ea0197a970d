// Deletions of keys, or invalidations of tags. Those that fail are remembered and repeated until they succeed.

import { setTimeout as sleep } from "node:timers/promises";
import { isUnknownCommand, UnavailableError } from "./nodes";

/** Callers wait until an outage is this old, which covers a restart or a failover. */
const OUTAGE_WAIT_MS = 5000;
const RETRY_INTERVAL_MS = 50;
const REPEAT_INTERVAL_MS = 1000;
const PENDING_MAX = 100_000;
const BATCH_MAX = 500;

export class Removals {
  /** Each name with its latest failure. Only a command sent after that failure clears it. */
  readonly #pending = new Map<string, symbol>();
  #isRepeating = false;

  constructor(private readonly send: (name: string) => Promise<unknown>, private readonly closed: AbortSignal) {}

  isPending(name: string): boolean {
    return this.#pending.size > 0 && this.#pending.has(name);
  }

  async remove(name: string): Promise<void> {
    const start = performance.now();
    for (;;) {
      try {
        return await this.#attempt(name);
      } catch (cause) {
        if (isUnknownCommand(cause)) throw new Error("invalidating tags needs a Larder server", { cause });
        if (this.#pending.size >= PENDING_MAX && !this.#pending.has(name)) {
          throw new RangeError(`the removal failed and will not be repeated: ${PENDING_MAX} others are pending`, { cause });
        }
        this.#pending.set(name, Symbol());
        if (!this.#isRepeating) void this.#keepRepeating();
        const mayWait = cause instanceof UnavailableError && performance.now() < Math.min(start, cause.since) + OUTAGE_WAIT_MS;
        if (!mayWait || this.closed.aborted) throw cause;
      }
      await sleep(RETRY_INTERVAL_MS);
    }
  }

  /** Repeats the pending removals, in batches that leave room for other requests. */
  async repeat(): Promise<void> {
    const names = [...this.#pending.keys()];
    while (names.length > 0 && !this.closed.aborted) {
      const batch = names.splice(-BATCH_MAX).filter((name) => this.#pending.has(name));
      const results = await Promise.allSettled(batch.map((name) => this.#attempt(name)));
      if (results.some(({ status }) => status === "rejected")) await sleep(RETRY_INTERVAL_MS, undefined, { ref: false });
    }
  }

  async #keepRepeating(): Promise<void> {
    while ((this.#isRepeating = this.#pending.size > 0 && !this.closed.aborted)) {
      await sleep(REPEAT_INTERVAL_MS, undefined, { ref: false });
      await this.repeat();
    }
  }

  async #attempt(name: string): Promise<void> {
    const failure = this.#pending.get(name);
    await this.send(name).catch((error: unknown) => {
      if (isUnknownCommand(error)) this.#pending.delete(name);
      throw error;
    });
    if (this.#pending.get(name) === failure) this.#pending.delete(name);
  }
}
