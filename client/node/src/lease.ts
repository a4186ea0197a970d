// The right to load a key. Its commands are sent even while the breaker is open, so that the key is usable as soon as
// the node is. The token makes them harmless if they arrive late.

import { ignore } from "./drivers";
import { codeOf, isRefusal, type Node } from "./nodes";

export const LEASE_MS = 2000;
const RENEW_INTERVAL_MS = 500;

export class Lease {
  /** Whether the lease was still held after a refused fill, which proves that nobody had deleted the key. */
  hasOutlivedFill = false;

  constructor(private readonly node: Node, private readonly key: string, private readonly token: string) {}

  /**
   * Renews the lease until the returned timer is cleared. After `limitMs`, it is left to expire. An invalidation of one
   * of the tags ends it.
   */
  keepAlive(limitMs: number, tags: readonly string[]): NodeJS.Timeout {
    if (tags.length > 0 && this.node.canRenew) {
      this.#send("CACHE.RENEW", String(LEASE_MS), "TAGS", String(tags.length), ...tags).catch(ignore);
    }
    const deadline = performance.now() + limitMs;
    // Each renewal waits for the last, so that they do not pile up behind a burst or a silent node.
    let isDue = true;
    const timer = setInterval(() => {
      if (!this.node.canRenew || performance.now() > deadline) return clearInterval(timer);
      if (isDue) this.#renew(LEASE_MS).then((isHeld) => (isDue = Number(isHeld) === 1), () => (isDue = true));
      isDue = false;
    }, RENEW_INTERVAL_MS);
    return timer.unref();
  }

  /** Stores a value with its options. If that is refused, releases the lease. */
  fill(args: string[]): Promise<unknown> {
    const reply = this.#send("CACHE.FILL", ...args).catch(async (error: unknown) => {
      if (codeOf(error) !== "NOLEASE") this.hasOutlivedFill = Number(await this.#send("CACHE.FAIL").catch(ignore)) === 1;
      throw error;
    });
    return this.node.watch(this.key, reply);
  }

  /** Reports a failed load. Resolves to the text that may be served instead, if there is one. */
  fail(): Promise<unknown> {
    return this.node.watch(this.key, this.#send("CACHE.FAIL", "GET")).catch(ignore);
  }

  /** Gives the lease back unused. */
  release(): void {
    this.#renew(0).catch(() => this.#send("CACHE.FAIL").catch(ignore));
  }

  #renew(ms: number): Promise<unknown> {
    return this.#send("CACHE.RENEW", String(ms)).catch((error: unknown) => {
      if (isRefusal(error)) this.node.canRenew = false;
      throw error;
    });
  }

  #send(name: string, ...args: string[]): Promise<unknown> {
    return this.node.context.driver.send([name, this.key, this.token, ...args]);
  }
}
