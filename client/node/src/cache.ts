// Calls share a lookup only until it is sent, so each gets a current reply. Calls that must wait share one poll for their key.
//
// Calls also share loads, but another process may delete the key during one. So a logical clock orders the starts of
// calls, loads and fills, and a call takes a result only if its load or its accepted fill began after the call did.
// Without leases (in an outage, or on Redis), calls share a load until this cache itself removes the key.
// Results are shared as text, which each call parses for itself.

import { AsyncLocalStorage } from "node:async_hooks";
import { Batcher } from "./batch";
import { Broadcast } from "./broadcast";
import { type Client, driverFor, ignore, within } from "./drivers";
import type { IfChanged, Parsed, Restored } from "./json";
import { Lease, LEASE_MS } from "./lease";
import { LocalCopies } from "./local";
import { codeOf, isUnknownCommand, Node, type NodeContext, UnavailableError } from "./nodes";
import { type BulkOptions, type CacheOptions, type Codec, DEFAULTS, type LoadOptions, validate, withDefaults } from "./options";
import { Removals } from "./removals";
import { ABSENT, decode, encode, Loaded } from "./values";

export { type BulkOptions, type CacheOptions, type Client, type Codec, Loaded, type LoadOptions, type Parsed, UnavailableError };

type Awaitable<T> = T | PromiseLike<T>;
type Loader<T> = () => Awaitable<T | Loaded<T>>;
type BulkLoader<Id, T> = (ids: Id[]) => Awaitable<ReadonlyMap<Id, T | Loaded<T>>>;

/** Counts of keys. Each key of a call is a local hit, a hit or a miss. */
export interface Stats {
  localHits: number;
  hits: number;
  misses: number;
  /** Expired values that were served during a load, or after it had failed. */
  stale: number;
  loads: number;
  /** The loads that threw. */
  failures: number;
  /** The loads that were not stored because their key had changed. */
  refused: number;
  /** The misses for which the server was down, or bypassed. */
  serverErrors: number;
}

const UNDECODABLE = Symbol();
const POLL_MS_MIN = 2;
const POLL_MS_MAX = 50;
const REDIS_RECHECK_MS = 1000;

/** An option of `CACHE.GET`, or `PEEK` for none. */
type Mode = "LEASE" | "REFRESH" | "PEEK";

interface Call extends Required<LoadOptions> {
  key: string;
  loader: () => unknown;
  began: number;
}

/** A value as it is stored. */
interface Entry extends Required<LoadOptions> {
  text: string;
}

interface Lookup {
  /** A status of `CACHE.GET`, or `redis` for the reply to a plain `GET`, or `offline` if there is no usable reply. */
  status: "hit" | "negative" | "stale" | "lease" | "wait" | "miss" | "redis" | "offline" | "local";
  text?: string | null;
  /** For how long the value stays fresh, or -1. */
  freshMs?: number;
  /** Removed by the call that takes it. */
  lease?: Lease;
  /** The load whose end has cut the wait short. */
  load?: Load;
}

/** `asOf` is the logical time up to which the result is known to be current. */
type LoadResult = (Entry | { error: unknown }) & { asOf: number };

interface Load extends Pick<Call, "key" | "tags" | "began"> {
  /** The keys that its loader has asked for. */
  needs?: Set<string>;
  lease?: Lease;
  /** Equal for overlapping loads of a key with no removal between them. */
  generation: number;
  /** Whether the loader has ended, and only the server's reply is missing. */
  isLoaded: boolean;
  result: Promise<LoadResult>;
  /** Calls share the load until this time of `performance.now()`, since its loader may hang. */
  sharedUntil: number;
}

/** A cache on the application's own client. Create it once and share it. `C` is the type of its codec. */
export class Cache<C extends Codec = JSON> {
  readonly #options: Required<CacheOptions>;
  readonly #prefix: string;
  readonly #context: NodeContext;
  readonly #deletions: Removals;
  readonly #invalidations: Removals;
  readonly #closer = new AbortController();
  readonly #nodes = new Map<string, Node>();
  /** The latest load of each key, unless a removal has overtaken it. */
  readonly #loads = new Map<string, Load>();
  readonly #unsentLookups = new Map<string, Promise<Lookup>>();
  /** The polls that are not yet sent, each with the start of its longest wait. */
  readonly #polls = new Map<string, { lookup: Promise<Lookup>; since: number; cancel: () => void }>();
  readonly #currentLoad = new AsyncLocalStorage<Load>();
  readonly #copies?: LocalCopies;
  readonly #stats: Stats = { localHits: 0, hits: 0, misses: 0, stale: 0, loads: 0, failures: 0, refused: 0, serverErrors: 0 };
  #clock = 0;

  /** The client need not be connected yet. Throws a `TypeError` for an unknown or invalid option. */
  constructor(client: Client, options?: CacheOptions & { codec?: C }) {
    const driver = driverFor(client);
    const closed = this.#closer.signal;
    this.#options = withDefaults(DEFAULTS, options);
    this.#prefix = String(driver.keyPrefix ?? "") + this.#options.prefix;
    this.#deletions = new Removals((key) => this.#nodeOf(key).remove(["DEL", key]), closed);
    const connect = driver.connect?.bind(driver, (address) => !this.#nodes.get(address)?.outage);
    const broadcast = connect && new Broadcast(connect, this.#options.serverTimeoutMs);
    this.#invalidations = new Removals((tag) => {
      if (!broadcast) return this.#nodeOf(tag).remove(["CACHE.INVALIDATE", tag]);
      return broadcast.invalidate(tag, this.#nodes.values().find((node) => node.outage)?.outage);
    }, closed);
    const onRecovery = () => void Promise.all([this.#deletions.repeat(), this.#invalidations.repeat()]);
    this.#context = { driver, closed, timeoutMs: this.#options.serverTimeoutMs, onOutage: this.#report.bind(this), onRecovery };
    const { localBytes: bytes, localAgeMs: ageMs } = this.#options;
    const onError = this.#report.bind(this);
    if (bytes > 0) this.#copies = new LocalCopies({ ...this.#context, prefix: this.#prefix, bytes, ageMs, onError });
  }

  /**
   * Returns the cached value, or loads and stores it. A loader's `null` or `undefined` means "does not exist", and is
   * returned as `null`. Rejects with errors of the loader or the codec, never with those of the server.
   */
  getOrLoad<T>(key: string, loader: Loader<T> & IfChanged<T, C>, options?: LoadOptions): Promise<NonNullable<Parsed<T>> | null>;
  getOrLoad<T>(key: string, loader: Loader<T> | (() => T | PromiseLike<T>), options?: LoadOptions): Promise<NonNullable<T> | null>;
  async getOrLoad(key: string, loader: () => unknown, options?: LoadOptions): Promise<unknown> {
    const call = this.#call(key, loader, options);
    return this.#finish(call, await this.#firstLookup(call));
  }

  /**
   * Returns the values that exist, in the order of `ids`. The loader gets the ids that are not cached, and returns a `Map`
   * of those that exist. It is called again only to refresh stale values, or if another caller's load has failed.
   */
  async getOrLoadMany<Id, T>(ids: Iterable<Id>, loader: BulkLoader<Id, T>, options?: BulkOptions<Id>): Promise<Map<Id, NonNullable<Restored<T, C>>>> {
    if (typeof ids === "string") throw new TypeError("ids must be an array, not one string");
    const { key: keyOf = String, ...rest } = options ?? {};
    const batcher = new Batcher(loader);
    const load = (id: Id) => {
      // Records that this load waits for the one in which the loader runs.
      if (batcher.leader !== undefined) this.#wouldDeadlock(this.#prefix + keyOf(batcher.leader));
      return batcher.load(id);
    };
    const calls = [...new Set(ids)].map((id) => ({ id, ...this.#call(keyOf(id), () => load(id), rest) }));
    if (new Set(calls.map(({ key }) => key)).size < calls.length) throw new TypeError("different ids must have different keys");
    const asked = await Promise.all(calls.map(async (call) => ({ call, lookup: await this.#firstLookup(call) })));
    const values = await Promise.all(asked.map(async ({ call, lookup }) => [call.id, await this.#finish(call, lookup)] as const));
    return new Map(values.filter(([, value]) => value !== null)) as Map<Id, NonNullable<Restored<T, C>>>;
  }

  /** Returns the fresh value, `null` for a cached absence, or else `undefined`, also in an outage. It waits for no load. */
  async get<T = unknown>(key: string): Promise<Restored<T, C> | null | undefined> {
    const call = this.#call(key, ignore);
    const lookup = this.#localLookup(call) ?? (await this.#lookUp(call, "PEEK"));
    // A rule grants leases unasked.
    lookup.lease?.release();
    const isFresh = lookup.status !== "stale" && lookup.status !== "lease";
    this.#count(isFresh ? lookup : { status: "miss" });
    const value = isFresh ? this.#tryDecode(lookup.text) : UNDECODABLE;
    return value === UNDECODABLE ? undefined : (value as Restored<T, C> | null);
  }

  /** Stores a value, and rejects the key's running loads. If it cannot, it is a `delete` and returns `false`. */
  async set(key: string, value: unknown, options?: LoadOptions): Promise<boolean> {
    const call = this.#call(key, ignore, options);
    const entry = this.#entryOf(call, value);
    const plainSet = (error: unknown) => {
      if (!isUnknownCommand(error)) throw error;
      return this.#nodeOf(call.key).send(["SET", call.key, entry.text, "PX", this.#jittered(entry.ttlMs)]);
    };
    const write = () => this.#nodeOf(call.key).send(["CACHE.SET", call.key, ...this.#argumentsOf(entry)]).catch(plainSet);
    this.#forget(call.key);
    try {
      await this.#deletions.change(call.key, write);
      return true;
    } catch (error) {
      this.#offline(error);
      await this.delete(key);
      return false;
    } finally {
      this.#copies?.drop([call.key]);
    }
  }

  /** The counters of this cache. */
  stats(): Stats {
    return { ...this.#stats };
  }

  #call(key: string, loader: () => unknown, options?: LoadOptions): Call {
    const { ttlMs, tags } = withDefaults<Required<LoadOptions>>({ ttlMs: this.#options.ttlMs, tags: [] }, options);
    return { key: this.#fullKey(key), loader, ttlMs, tags, began: ++this.#clock };
  }

  /** Nothing if the call must run its own loader, since the key's load waits for it. */
  #firstLookup(call: Call): Awaitable<Lookup | undefined> {
    if (this.#wouldDeadlock(call.key)) return undefined;
    return this.#localLookup(call) ?? (this.#isBeingRemoved(call) ? this.#lookUp(call) : this.#joinLookup(call));
  }

  #localLookup(call: Call): Lookup | undefined {
    const text = this.#copies?.get(call.key);
    return text === undefined ? undefined : { status: "local", text };
  }

  #count({ status, text }: Lookup): void {
    const isExpired = status === "stale" || status === "lease";
    if (status === "local") this.#stats.localHits++;
    else if (typeof text === "string" && !isExpired) this.#stats.hits++;
    else this.#stats.misses++;
    if (typeof text === "string" && isExpired) this.#stats.stale++;
    if (status === "offline") this.#stats.serverErrors++;
  }

  async #finish(call: Call, lookup?: Lookup): Promise<unknown> {
    if (!lookup) return this.#decode(this.#entryOf(call, await call.loader()).text);
    this.#count(lookup);
    let waitingSince;
    for (;;) {
      let value = this.#tryDecode(lookup.text);
      if (value === UNDECODABLE && lookup.status === "hit") {
        lookup = await this.#lookUp(call, "REFRESH");
        value = this.#tryDecode(lookup.text);
      }
      const { lease } = lookup;
      lookup.lease = undefined;
      if (value !== UNDECODABLE) {
        if (lease) setImmediate(() => void this.#load(call, lease).then((result) => "error" in result && this.#report(result.error)));
        return value;
      }
      waitingSince ??= performance.now();
      const result = await (lease ? this.#load(call, lease) : this.#share(call, lookup, performance.now() - waitingSince));
      if (result && "error" in result) throw result.error;
      if (result) return this.#decode(result.text);
      lookup = await this.#poll(call, waitingSince);
    }
  }

  /** Removes a key. If that fails, it rejects, bypasses the key, and repeats the deletion in the background. */
  async delete(key: string): Promise<void> {
    const fullKey = this.#fullKey(key);
    this.#forget(fullKey);
    // The old value may be read again in the meantime.
    await this.#deletions.remove(fullKey).finally(() => this.#copies?.drop([fullKey]));
  }

  /** Removes all keys with any of these tags. Fails as `delete` does, and always on Redis. */
  async invalidate(...tags: string[]): Promise<void> {
    this.#closer.signal.throwIfAborted();
    validate("tags", tags);
    for (const load of this.#loads.values()) if (load.tags.some((tag) => tags.includes(tag))) this.#loads.delete(load.key);
    this.#copies?.drop(null);
    await Promise.all(tags.map((tag) => this.#invalidations.remove(tag))).finally(() => this.#copies?.drop(null));
  }

  /** Stops probing nodes and repeating removals. Later calls reject. The client stays open. */
  close(): void {
    this.#closer.abort(new Error("the cache is closed"));
  }

  #forget(key: string): void {
    this.#loads.delete(key);
    this.#copies?.drop([key]);
  }

  /** Whether the caller is a loader for which the load of `key` waits, directly or through other loads. */
  #wouldDeadlock(key: string): boolean {
    const outer = this.#currentLoad.getStore();
    if (!outer || outer.isLoaded) return false;
    (outer.needs ??= new Set()).add(key);
    const keys = new Set([key]);
    for (const next of keys) this.#loads.get(next)?.needs?.forEach((needed) => keys.add(needed));
    return keys.has(outer.key);
  }

  #joinLookup(call: Call): Promise<Lookup> {
    const send = () => (this.#unsentLookups.delete(call.key), this.#lookUp(call));
    return this.#unsentLookups.getOrInsertComputed(call.key, () => Promise.resolve().then(send));
  }

  async #lookUp(call: Call, mode: Mode = "LEASE"): Promise<Lookup> {
    const node = this.#nodeOf(call.key);
    if (node.outage || this.#isBeingRemoved(call)) return { status: "offline" };
    const copies = this.#copies;
    if (!copies || mode === "REFRESH") return this.#ask(node, call, mode);
    const found = await copies.share(call.key, () => this.#askAndCopy(copies, call, mode));
    return typeof found === "string" ? { status: "local", text: found } : found;
  }

  async #askAndCopy(copies: LocalCopies, call: Call, mode: Mode): Promise<Lookup> {
    const node = this.#nodeOf(call.key);
    const keepCopy = copies.begin(call.key);
    const lookup = await this.#ask(node, call, mode);
    const { status, text } = lookup;
    const isFresh = typeof text === "string" && ["hit", "negative", "redis"].includes(status);
    if (keepCopy && isFresh && this.#tryDecode(text) !== UNDECODABLE) {
      const freshMs = lookup.freshMs ?? Number(await node.send(["PTTL", call.key]).catch(ignore));
      if (freshMs >= -1) keepCopy(text, freshMs);
    }
    return lookup;
  }

  async #ask(node: Node, { key, tags }: Call, mode: Mode): Promise<Lookup> {
    try {
      if (node.redisSeenAt !== undefined) {
        const text = (await node.send(["GET", key])) as string | null;
        // A miss checks whether this is still Redis. With tags it always does, because `SET` would drop them.
        const isRecent = performance.now() - (node.redisSeenAt ?? -Infinity) < REDIS_RECHECK_MS;
        if (text !== null || (isRecent && tags.length === 0)) return { status: "redis", text };
      }
      const leaseMs = node.canRenew ? LEASE_MS : Math.ceil(this.#options.loadMaxMs);
      const onLateReply = (reply: unknown) => this.#parseLookup(node, key, reply).lease?.release();
      const reply = await node.send(["CACHE.GET", key, ...(mode === "PEEK" ? [] : [mode, String(leaseMs)])], onLateReply);
      node.redisSeenAt = undefined;
      return this.#parseLookup(node, key, reply);
    } catch (error) {
      if (!isUnknownCommand(error)) return this.#offline(error);
      if (node.redisSeenAt === undefined && this.#options.staleMs > 0) this.#report(new Error("staleMs needs a Larder server"));
      node.redisSeenAt = performance.now();
      return node.send(["GET", key]).then((text) => ({ status: "redis", text }) as Lookup, this.#offline.bind(this));
    }
  }

  #offline(error: unknown): Lookup {
    if (!(error instanceof UnavailableError)) this.#report(error);
    return { status: "offline" };
  }

  #parseLookup(node: Node, key: string, reply: unknown): Lookup {
    const fields: unknown = Array.isArray(reply) ? { status: String(reply[1]), value: reply[3] as unknown, token: String(reply[7]), ttl: String(reply[13]) } : reply;
    const { status, value, token, ttl } = fields as { status: Lookup["status"]; value: string | null; token: number; ttl: number };
    const lease = status === "lease" ? new Lease(node, key, String(token)) : undefined;
    return { status, text: status === "negative" ? ABSENT : value, lease, freshMs: Number(ttl) };
  }

  /** Polls once for all calls that wait for the key. They sleep until the reply changes or one has waited too long. */
  #poll(call: Call, since: number): Promise<Lookup> {
    const load = this.#loads.get(call.key);
    if (load?.isLoaded) return Promise.resolve({ status: "wait", load });
    const shared = this.#polls.get(call.key);
    if (shared) return Object.assign(shared, { since: Math.min(shared.since, since) }).lookup;
    const { promise: cancelled, resolve } = Promise.withResolvers<Lookup>();
    const lookup = within(Math.min(POLL_MS_MIN + (performance.now() - since) / 10, POLL_MS_MAX), cancelled).then(async (early) => {
      since = this.#polls.get(call.key)?.since ?? since;
      this.#polls.delete(call.key);
      const reply = early ?? (await this.#lookUp(call));
      return reply.status === "wait" && performance.now() - since < this.#options.waitMaxMs ? this.#poll(call, since) : reply;
    });
    this.#polls.set(call.key, { lookup, since, cancel: () => resolve({ status: "wait" }) });
    return lookup;
  }

  /** Finds a result for a call that has neither a value nor the lease. Without one, the call asks again. */
  async #share(call: Call, lookup: Lookup, waitedMs: number): Promise<LoadResult | undefined> {
    const { status, load = this.#loads.get(call.key) } = lookup;
    if (status === "miss" || waitedMs >= this.#options.waitMaxMs) {
      return load && !load.lease && load.began > call.began ? load.result : this.#load(call, undefined, status === "redis");
    }
    if (status === "redis" || status === "offline") {
      if (!load || performance.now() > load.sharedUntil) return this.#load(call, undefined, status === "redis");
      const result = await within(this.#options.waitMaxMs - waitedMs, load.result);
      return result && (!load.lease || result.asOf > call.began) ? result : undefined;
    }
    const result = load?.isLoaded ? await load.result : undefined;
    return result && result.asOf > call.began ? result : undefined;
  }

  /** Runs the loader, and stores its value under the lease or with `SET`, or else not at all. Never rejects. */
  #load(call: Call, lease?: Lease, withSet = false): Promise<LoadResult> {
    const { key, loader, tags } = call;
    const began = ++this.#clock;
    const generation = this.#loads.get(key)?.generation ?? began;
    const run = async (): Promise<LoadResult> => {
      const renewal = lease?.keepAlive(this.#options.loadMaxMs, tags);
      const loadText = async () => ({ ...this.#entryOf(call, await loader()), asOf: began });
      this.#stats.loads++;
      let result: LoadResult = await this.#currentLoad.run(load, loadText).catch((error: unknown) => ({ error, asOf: began }));
      clearInterval(renewal);
      if ("error" in result) this.#stats.failures++;
      load.isLoaded = true;
      this.#polls.get(key)?.cancel();
      const node = this.#nodeOf(key);
      const maySet = withSet && node.redisSeenAt !== undefined && this.#loads.get(key)?.generation === generation;
      if (lease) {
        result = await this.#endLease(call, lease, result);
        if (node.outage) result.asOf = Infinity;
      } else if (maySet && "text" in result) {
        await node.send(["SET", key, result.text, "PX", this.#jittered(result.ttlMs)]).catch((error) => this.#offline(error));
      }
      if (this.#loads.get(key) === load) this.#loads.delete(key);
      return result;
    };
    const sharedUntil = performance.now() + this.#options.waitMaxMs;
    const load: Load = { key, began, tags, lease, generation, sharedUntil, isLoaded: false, result: Promise.resolve().then(run) };
    this.#loads.set(key, load);
    return load.result;
  }

  async #endLease(call: Call, lease: Lease, result: LoadResult): Promise<LoadResult> {
    const asOf = ++this.#clock;
    if (this.#isBeingRemoved("text" in result ? { ...call, ...result } : call)) {
      lease.release();
      return result;
    }
    if ("error" in result) {
      const text = await lease.fail();
      if (typeof text !== "string" || this.#tryDecode(text) === UNDECODABLE) return result;
      this.#report(result.error);
      this.#stats.stale++;
      return { ...call, text, asOf };
    }
    try {
      await lease.fill(this.#argumentsOf(result));
      return { ...result, asOf };
    } catch (error) {
      if (codeOf(error) === "NOLEASE") this.#stats.refused++;
      else this.#offline(error);
      // Only an accepted fill checks all tags.
      return lease.hasOutlivedFill && result.tags.length === 0 ? { ...result, asOf } : result;
    }
  }

  #isBeingRemoved({ key, tags }: Call): boolean {
    return this.#deletions.isPending(key) || tags.some((tag) => this.#invalidations.isPending(tag));
  }

  /** Encodes what a loader has returned, with the TTL and tags that it has chosen. */
  #entryOf(call: Call, result: unknown): Entry {
    const loaded = result instanceof Loaded ? result : new Loaded(result);
    const text = encode(this.#options.codec, loaded.value);
    const ttlMs = loaded.ttlMs ?? (text === ABSENT ? this.#options.negativeTtlMs : call.ttlMs);
    return { text, ttlMs, tags: [...new Set([...call.tags, ...loaded.tags])] };
  }

  /** The value and options of `CACHE.SET` and `CACHE.FILL`. */
  #argumentsOf({ text, ttlMs, tags }: Entry): string[] {
    const args = [text, "PX", this.#jittered(ttlMs)];
    if (text === ABSENT) args.push("NEGATIVE");
    else if (this.#options.staleMs > 0) args.push("STALE", String(Math.ceil(this.#options.staleMs)));
    return tags.length > 0 ? [...args, "TAGS", String(tags.length), ...tags] : args;
  }

  #jittered(ttlMs: number): string {
    return String(Math.ceil(ttlMs * (1 - this.#options.jitter * Math.random())));
  }

  #decode(text: string): unknown {
    return decode(this.#options.codec, text);
  }

  #tryDecode(text?: string | null): unknown {
    try {
      return typeof text === "string" ? this.#decode(text) : UNDECODABLE;
    } catch {
      return UNDECODABLE;
    }
  }

  #fullKey(key: string): string {
    this.#closer.signal.throwIfAborted();
    validate("key", key);
    return this.#prefix + key;
  }

  #nodeOf(key: string): Node {
    const address = this.#context.driver.addressOf(key);
    let node = this.#nodes.get(address);
    if (!node) this.#nodes.set(address, (node = new Node(address, this.#context)));
    return node;
  }

  /** A handler that throws or rejects must not fail a call, or end the process. */
  #report(error: unknown): void {
    Promise.resolve(error).then(this.#options.onError).catch(DEFAULTS.onError);
  }
}
