// A circuit breaker for each node. By default, the libraries queue commands for a dead node and wait for a silent one.
//
// A reply may be large, or wait behind a read whose key the server loads from an origin. So a node counts as silent only
// if a second connection gets no answer either.

import { setTimeout as sleep } from "node:timers/promises";
import { type Command, type Connection, type Driver, ignore, within } from "./drivers";

const WATCHDOG_TICKS_MIN = 5;
const WATCHDOG_TICK_MS_MAX = 100;
/** The longest wait for a reply from a node that answers on the second connection. The first may be cut off. */
const REPLY_MS_MAX = 10_000;
const RECONNECT_WAIT_MS = 500;
const PROBE_INTERVAL_MS = 100;
/** Longer, since each round also fetches the topology. */
const CLUSTER_PROBE_INTERVAL_MS = 300;

/** A node cannot be reached, or serves no keys for now. */
export class UnavailableError extends Error {
  override name = "UnavailableError";
  /** When the outage was noticed, on the clock of `performance.now()`. */
  readonly since = performance.now();
}

/** The code of an error reply, such as `OOM`. Errors of the connection have none. */
export function codeOf(error: unknown): string | undefined {
  return error instanceof Error ? /^[A-Z]{3,}(?= |$)/.exec(error.message)?.[0] : undefined;
}

/** Whether a working node has refused the command. */
export function isRefusal(error: unknown): boolean {
  return ![undefined, "CLUSTERDOWN", "MASTERDOWN", "LOADING", "BUSY", "TRYAGAIN", "MOVED", "ASK"].includes(codeOf(error));
}

export function isUnknownCommand(error: unknown): boolean {
  return error instanceof Error && error.message.startsWith("ERR unknown command");
}

export interface NodeContext {
  driver: Driver;
  timeoutMs: number;
  closed: AbortSignal;
  onOutage(error: UnavailableError): void;
  onRecovery(): void;
}

interface Request {
  key: string;
  /** For how long it has been the oldest, and how much of that has passed since the node's last sign of life. */
  ageMs: number;
  silentMs: number;
  /** Whether the second connection is being asked. */
  isChecking: boolean;
  reject(error: Error): void;
}

export class Node {
  /** Set while the breaker is open. */
  outage?: UnavailableError;
  /** When the node was last found to lack the `CACHE` commands, if it does. */
  redisSeenAt?: number;
  canRenew = true;
  #hasAnswered = false;
  #watchdog?: NodeJS.Timeout;
  #second?: Connection;
  /** The unanswered requests, oldest first. */
  readonly #requests = new Set<Request>();

  constructor(private readonly address: string, readonly context: NodeContext) {}

  /** Sends a command, unless the breaker is open. */
  send(command: Command, onLateReply?: (reply: unknown) => void): Promise<unknown> {
    return this.outage ? Promise.reject(this.outage) : this.watch(command[1], this.context.driver.send(command), onLateReply);
  }

  /** Sends a removal, and withdraws it if it fails. If it stayed in the client's queue, it could erase a later write. */
  async remove(command: Command): Promise<void> {
    if (this.outage) throw this.outage;
    const withdrawal = new AbortController();
    await this.watch(command[1], this.context.driver.send(command, withdrawal.signal)).catch((error: unknown) => {
      withdrawal.abort();
      throw error;
    });
  }

  /** Waits for the reply to a command on `key`, but only as long as the breaker is closed. */
  watch<T>(key: string, reply: Promise<T>, onLateReply?: (reply: T) => void): Promise<T> {
    return new Promise((resolve, reject) => {
      const request = { key, ageMs: 0, silentMs: 0, isChecking: false, reject };
      if (this.outage) reject(this.outage);
      else this.#requests.add(request);
      this.#watchdog ??= this.#startWatchdog();
      const onReply = (value: T) => {
        this.#hasAnswered = true;
        return this.#requests.delete(request) ? resolve(value) : onLateReply?.(value);
      };
      reply.then(onReply, (error: Error) => {
        if (this.#requests.has(request) && !isRefusal(error)) this.#open(key, error);
        this.#requests.delete(request);
        reject(error);
      });
    });
  }

  // Only the oldest request ages, so a long queue that moves is no outage. Its age is counted in ticks, not read from
  // a clock: a stalled event loop costs one tick, and the socket is read before the next.
  #startWatchdog(): NodeJS.Timeout {
    const { driver, timeoutMs } = this.context;
    const tickMs = Math.min(timeoutMs / WATCHDOG_TICKS_MIN, WATCHDOG_TICK_MS_MAX);
    return setInterval(() => {
      const [oldest] = this.#requests;
      if (!oldest) {
        clearInterval(this.#watchdog);
        this.#watchdog = undefined;
        return;
      }
      oldest.ageMs += tickMs;
      oldest.silentMs += tickMs;
      if (oldest.silentMs >= timeoutMs || oldest.ageMs >= Math.max(timeoutMs, REPLY_MS_MAX)) {
        this.#open(oldest.key, new Error(`no reply in ${Math.round(oldest.ageMs)} ms`));
      } else if (!driver.isConnected(this.address)) {
        if (this.#hasAnswered) this.#open(oldest.key, new Error("the connection is lost"));
      } else if (oldest.silentMs >= timeoutMs / 3 && !oldest.isChecking) {
        this.#checkOnSecondConnection(oldest).catch(ignore);
      }
    }, tickMs).unref();
  }

  /** Asks for the key itself, since a node that forwards it may be up while its shard is down. */
  async #checkOnSecondConnection(request: Request): Promise<void> {
    request.isChecking = true;
    if (!this.#second?.isOpen) this.#second = this.context.driver.open(this.address);
    if (await this.#second.send(["EXISTS", request.key]).then(() => true, isRefusal)) {
      request.silentMs = 0;
      request.isChecking = false;
    }
  }

  #open(key: string, cause: Error): void {
    const outage = (this.outage = new UnavailableError(`cache ${this.address || "server"} is unavailable: ${cause.message}`, { cause }));
    for (const request of this.#requests) request.reject(outage);
    this.#requests.clear();
    this.#second?.close();
    void this.#probe(key);
    this.context.onOutage(outage);
  }

  async #probe(key: string): Promise<void> {
    const { driver, closed, timeoutMs } = this.context;
    while (!closed.aborted && driver.addressOf(key) === this.address) {
      await within(RECONNECT_WAIT_MS, driver.reconnect(this.address)).catch(ignore);
      const probe = driver.isConnected(this.address) && driver.send(["EXISTS", key]).then(() => true, isRefusal);
      if (probe && (await within(timeoutMs, probe))) break;
      await sleep(this.address ? CLUSTER_PROBE_INTERVAL_MS : PROBE_INTERVAL_MS, undefined, { ref: false });
    }
    // Another kind of server may have taken the address.
    this.outage = this.redisSeenAt = undefined;
    this.canRenew = true;
    this.context.onRecovery();
  }
}
