// Copies of values in this process, which the server invalidates.
//
// Each primary has a connection on which it names the keys under the prefix that change. Without that connection, the
// node's keys get no copies. A copy also ends at a fixed age, counted from the request that fetched it. So the age is a
// bound whatever happens to the messages.
//
// A message may overtake the reply that it outdates. A read therefore leaves a ticket, which the message removes, and its
// reply becomes a copy only if the ticket is still there.
//
// A node names the keys of a slot that it gives away, and may then forward their reads. So a copy counts only while its
// node has the key, and messages are a reason to look at the cluster again.

import { setTimeout as sleep } from "node:timers/promises";
import { LRUCache } from "lru-cache";
import { type Connection, type Driver, ignore, within } from "./drivers";
import { isRefusal } from "./nodes";

/** What an entry needs beside its key and value. */
const OVERHEAD_BYTES = 200;
/** After this part of its age, one reader fetches a copy again while the others still use it. */
const REFETCH_SHARE = 0.75;
const PING_INTERVAL_MS = 1000;
const RECONNECT_INTERVAL_MS = 500;
const REFUSED_INTERVAL_MS = 5000;

/** Without text, it is the ticket of a read. */
interface Copy {
  text?: string;
  address: string;
  until: number;
  refetchAt: number;
}

/** Makes a copy of a reply that is fresh for this long, or without a limit if that is negative. */
export type KeepCopy = (text: string, freshMs: number) => void;

export interface LocalContext {
  driver: Driver;
  prefix: string;
  bytes: number;
  ageMs: number;
  timeoutMs: number;
  closed: AbortSignal;
  onError(error: unknown): void;
}

export class LocalCopies {
  readonly #entries: LRUCache<string, Copy>;
  /** The nodes with a connection for invalidations, and whether it is ready. */
  readonly #isTracked = new Map<string, boolean>();
  /** The end of the first attempt to subscribe at each node, and of the running fetch of each key. */
  readonly #firstAttempts = new Map<string, Promise<void>>();
  readonly #fetches = new Map<string, Promise<unknown>>();
  #mayHaveMoved = false;

  constructor(private readonly context: LocalContext) {
    const sizeCalculation = (copy: Copy, key: string) => Buffer.byteLength(key) + Buffer.byteLength(copy.text ?? "") + OVERHEAD_BYTES;
    this.#entries = new LRUCache({ maxSize: Math.ceil(context.bytes), sizeCalculation });
  }

  get(key: string): string | undefined {
    const copy = this.#entries.get(key);
    const now = performance.now();
    if (!copy || now >= copy.until || copy.address !== this.context.driver.addressOf(key)) return undefined;
    if (now < copy.refetchAt) return copy.text;
    copy.refetchAt = Infinity;
    return undefined;
  }

  /** Fetches a key, unless another caller is doing so and leaves a copy. */
  async share<T>(key: string, fetch: () => Promise<T>): Promise<T | string> {
    const running = this.#fetches.get(key);
    if (running) return running.then<T | string>(() => this.get(key) ?? fetch());
    const own = Promise.resolve(this.#track(this.context.driver.addressOf(key))).then(fetch);
    this.#fetches.set(key, own.catch(ignore).then(() => this.#fetches.delete(key)));
    return own;
  }

  #track(address: string): Promise<void> | undefined {
    const { driver, timeoutMs } = this.context;
    if (!this.#isTracked.has(address) && (address || !driver.connect)) {
      const attempt = new Promise<void>((onAttempt) => void this.#listen(address, onAttempt));
      return this.#firstAttempts.getOrInsertComputed(address, () => within(timeoutMs, attempt));
    }
    return this.#firstAttempts.get(address);
  }

  /** Must precede the request for a key. */
  begin(key: string): KeepCopy | undefined {
    const { driver, ageMs } = this.context;
    const address = driver.addressOf(key);
    void this.#track(address);
    if (!this.#isTracked.get(address)) return undefined;
    const askedAt = performance.now();
    const ticket = this.#entries.get(key) ?? { address, until: 0, refetchAt: 0 };
    this.#entries.set(key, ticket);
    return (text, freshMs) => {
      const until = askedAt + Math.min(ageMs, freshMs < 0 ? Infinity : freshMs);
      if (this.#entries.peek(key) === ticket) this.#entries.set(key, { text, address, until, refetchAt: askedAt + ageMs * REFETCH_SHARE });
    };
  }

  /** `null` stands for all keys. */
  drop(keys: readonly (string | Buffer)[] | null): void {
    if (keys === null) this.#entries.clear();
    for (const key of keys ?? []) this.#entries.delete(String(key));
  }

  /** Ends when the connection does. The next read of the node opens another. */
  async #listen(address: string, onAttempt: () => void): Promise<void> {
    const { driver, closed } = this.context;
    let connection: Connection | undefined;
    let pauseMs = RECONNECT_INTERVAL_MS;
    const end = () => {
      if (this.#isTracked.get(address)) this.drop(null);
      this.#isTracked.set(address, false);
      connection?.close();
    };
    this.#isTracked.set(address, false);
    closed.addEventListener("abort", end);
    try {
      connection = driver.open(address, true);
      const subscribed = await within(REFUSED_INTERVAL_MS, this.#subscribe(connection).then(() => true));
      this.#isTracked.set(address, subscribed === true && connection.isOpen);
      onAttempt();
      while (this.#isTracked.get(address) && !(await within(PING_INTERVAL_MS, connection.ended))) {
        if (this.#mayHaveMoved) driver.reconnect(address).catch(ignore);
        this.#mayHaveMoved = false;
        if ((await within(PING_INTERVAL_MS, connection.send(["PING", ""]))) === undefined) break;
      }
    } catch (cause) {
      // The requests report an outage.
      if (isRefusal(cause) || cause instanceof RangeError) {
        this.context.onError(new Error(`there are no local copies: ${(cause as Error).message}`, { cause }));
        pauseMs = REFUSED_INTERVAL_MS;
      }
    }
    end();
    onAttempt();
    closed.removeEventListener("abort", end);
    await sleep(pauseMs, undefined, { ref: false });
    this.#isTracked.delete(address);
  }

  async #subscribe(connection: Connection): Promise<void> {
    const hello = ((await connection.send(["HELLO", "2"])) as unknown[]).map(String);
    const field = (name: string) => hello[hello.indexOf(name) + 1] ?? "";
    if (field("mode") === "cluster" && !this.context.driver.connect) {
      throw new RangeError("a cluster needs a cluster client, or the address of a forward-port");
    }
    await connection.send(["CLIENT", "TRACKING", "ON", "REDIRECT", field("id"), "BCAST", "PREFIX", this.context.prefix]);
    await connection.subscribe("__redis__:invalidate", (keys) => {
      this.drop(keys);
      this.#mayHaveMoved = this.context.driver.connect !== undefined;
    });
  }
}
