// Invalidations on a cluster. A node answers one only after every shard has, so on the application's connection a dead
// shard would hold up the keys of a healthy one. They use a connection of their own, one batch of tags at a time.

import { type Connection, ignore, within } from "./drivers";
import { isRefusal, UnavailableError } from "./nodes";

/** Leaves time to connect, and for the node to reach the others. */
const TIMEOUT_FACTOR = 4;

export class Broadcast {
  #connection?: Connection;
  #outage?: UnavailableError;
  #lastBatch = Promise.resolve();
  readonly #queued = new Set<string>();

  constructor(private readonly connect: () => Connection, private readonly timeoutMs: number) {}

  /** During a known outage it rejects at once, but still sends the tag for the shards that are up. */
  invalidate(tag: string, outage = this.#outage): Promise<void> {
    if (this.#queued.size === 0) {
      this.#lastBatch = this.#lastBatch.catch(ignore).then(() => this.#flush());
      this.#lastBatch.catch(ignore);
    }
    this.#queued.add(tag);
    return outage ? Promise.reject(outage) : this.#lastBatch;
  }

  async #flush(): Promise<void> {
    const tags = [...this.#queued] as [string];
    this.#queued.clear();
    // In the last place, the server would read this tag as an option.
    if (tags.at(-1)?.toUpperCase() === "SOFT") tags.push("");
    try {
      if (!this.#connection?.isOpen) this.#connection = this.connect();
      const count = await within(this.timeoutMs * TIMEOUT_FACTOR, this.#connection.send(["CACHE.INVALIDATE", ...tags]));
      if (count === undefined) throw new Error("no reply");
      this.#outage = undefined;
    } catch (cause) {
      this.#connection?.close();
      if (isRefusal(cause)) this.#outage = undefined;
      else this.#outage ??= new UnavailableError(`a shard is unavailable: ${String(cause)}`, { cause });
      throw this.#outage ?? cause;
    }
  }
}
