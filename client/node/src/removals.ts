// Deletions of keys, or invalidations of tags. Those that fail are remembered and repeated until they succeed.
//
// A repetition never overlaps a caller's change of the same name, since it could arrive later and erase a new value.

import { setTimeout as sleep } from "node:timers/promises";
import { ignore } from "./drivers";
import { isUnknownCommand, UnavailableError } from "./nodes";

/** Callers wait until an outage is this old, which covers a restart or a failover. */
const OUTAGE_WAIT_MS = 5000;
const RETRY_INTERVAL_MS = 50;
const REPEAT_INTERVAL_MS = 1000;
const PENDING_MAX = 100_000;
const BATCH_MAX = 500;

interface Pending {
  /** Only a command that began after the latest failure ends the removal. */
  failures: number;
  /** How many changes callers have under way. */
  changes: number;
  /** The end of the running repetition. Never rejects. */
  repetition?: Promise<unknown>;
}

export class Removals {
  readonly #pending = new Map<string, Pending>();
  #isRepeating = false;

  constructor(private readonly send: (name: string) => Promise<unknown>, private readonly closed: AbortSignal) {}

  isPending(name: string): boolean {
    return this.#pending.size > 0 && this.#pending.has(name);
  }

  /** Sends a command that replaces or removes what the name stands for. Its success ends the pending removal. */
  async change(name: string, send: () => Promise<unknown>): Promise<void> {
    const pending = this.#pending.get(name);
    if (!pending) return void (await send());
    pending.changes++;
    const sendInTurn = () => Promise.resolve(pending.repetition).then(send);
    await this.#confirm(name, pending, sendInTurn).finally(() => pending.changes--);
  }

  async remove(name: string): Promise<void> {
    const start = performance.now();
    for (;;) {
      try {
        return await this.change(name, () => this.#attempt(name));
      } catch (cause) {
        if (isUnknownCommand(cause)) throw new Error("invalidating tags needs a Larder server", { cause });
        if (this.#pending.size >= PENDING_MAX && !this.#pending.has(name)) {
          throw new RangeError(`the removal failed and will not be repeated: ${PENDING_MAX} others are pending`, { cause });
        }
        this.#pending.getOrInsert(name, { failures: 0, changes: 0 }).failures++;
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
      const results = await Promise.allSettled(names.splice(-BATCH_MAX).map((name) => this.#repeatOne(name)));
      if (results.some(({ status }) => status === "rejected")) await sleep(RETRY_INTERVAL_MS, undefined, { ref: false });
    }
  }

  async #keepRepeating(): Promise<void> {
    while ((this.#isRepeating = this.#pending.size > 0 && !this.closed.aborted)) {
      await sleep(REPEAT_INTERVAL_MS, undefined, { ref: false });
      await this.repeat();
    }
  }

  async #repeatOne(name: string): Promise<void> {
    const pending = this.#pending.get(name);
    if (!pending || pending.changes > 0 || pending.repetition) return;
    const attempt = this.#confirm(name, pending, () => this.#attempt(name));
    pending.repetition = attempt.catch(ignore).finally(() => delete pending.repetition);
    await attempt;
  }

  async #confirm(name: string, pending: Pending, send: () => Promise<unknown>): Promise<void> {
    const { failures } = pending;
    await send();
    if (this.#pending.get(name) === pending && pending.failures === failures) this.#pending.delete(name);
  }

  async #attempt(name: string): Promise<void> {
    await this.send(name).catch((error: unknown) => {
      if (isUnknownCommand(error)) this.#pending.delete(name);
      throw error;
    });
  }
}
