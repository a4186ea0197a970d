// The settings, with their defaults and limits.

/** Converts between values and text, as `JSON` does. A stored text for which `parse` throws is loaded again. */
export interface Codec {
  stringify(value: unknown): string;
  parse(text: string): unknown;
}

export interface CacheOptions {
  /** Goes before each key, after the client's `keyPrefix`. */
  prefix?: string;
  /** How long a value is fresh. Default: 60 s. */
  ttlMs?: number;
  /** How long "does not exist" is cached. Default: 10 s. */
  negativeTtlMs?: number;
  /** How long after its TTL a value is returned while it is refreshed. Default: 0. */
  staleMs?: number;
  /** Each TTL is shortened at random by up to this fraction. Default: 0.1. */
  jitter?: number;
  /** How long a node may be silent before it counts as down. Default: 500 ms. */
  serverTimeoutMs?: number;
  /** How long a call waits for another's load before it loads without storing. Default: 10 s. */
  waitMaxMs?: number;
  /** How long the lease of a running loader is renewed. Default: 30 s. */
  loadMaxMs?: number;
  /** The size of the local copies, which the server invalidates. Default: 0, for none. */
  localBytes?: number;
  /** How long after its request a local copy may be used, even if its invalidation is lost. Default: 1 s. */
  localAgeMs?: number;
  /** Default: `JSON`. */
  codec?: Codec;
  /** Receives the errors that no caller sees. Default: a process warning, at most every 10 s. */
  onError?: (error: unknown) => unknown;
}

export interface LoadOptions {
  /** Replaces the cache's `ttlMs`. */
  ttlMs?: number;
  /** Up to 64 names by which `invalidate` removes the key. */
  tags?: readonly string[];
}

export interface BulkOptions<Id> extends LoadOptions {
  /** Turns an id into its key. Default: `String`. */
  key?: (id: Id) => string;
}

const DAY_MS = 86_400_000;
const WARNING_INTERVAL_MS = 10_000;
let warnedAt = -Infinity;

function warn(error: unknown): void {
  if (performance.now() - warnedAt < WARNING_INTERVAL_MS) return;
  warnedAt = performance.now();
  process.emitWarning(String(error), "LarderCacheWarning");
}

type Rule = [expected: string, holds: (value: unknown) => boolean];

const range = (min: number, max = Number.MAX_SAFE_INTEGER): Rule =>
  [`a number from ${min} to ${max}`, (value) => typeof value === "number" && value >= min && value <= max];
const STRING: Rule = ["a string", (value) => typeof value === "string"];
const SETTINGS: { [Name in keyof CacheOptions]-?: [byDefault: CacheOptions[Name], ...Rule] } = {
  prefix: ["", ...STRING],
  ttlMs: [60_000, ...range(1)],
  negativeTtlMs: [10_000, ...range(1)],
  staleMs: [0, ...range(0)],
  jitter: [0.1, ...range(0, 1)],
  serverTimeoutMs: [500, ...range(1, DAY_MS)],
  waitMaxMs: [10_000, ...range(0, DAY_MS)],
  loadMaxMs: [30_000, ...range(1, DAY_MS)],
  localBytes: [0, ...range(0)],
  localAgeMs: [1000, ...range(1, DAY_MS)],
  codec: [JSON, "an object with stringify and parse", (value) => "stringify" in Object(value) && "parse" in Object(value)],
  onError: [warn, "a function", (value) => typeof value === "function"],
};
const STRINGS: Rule = ["an array of strings", (value) => Array.isArray(value) && value.every(STRING[1])];
const RULES = { ...SETTINGS, key: [undefined, ...STRING], tags: [undefined, ...STRINGS] } as const;
export const DEFAULTS = Object.fromEntries(Object.entries(SETTINGS).map(([name, [value]]) => [name, value])) as Required<CacheOptions>;

export function validate(name: keyof typeof RULES, value: unknown): void {
  const [, expected, holds] = RULES[name];
  if (!holds(value)) throw new TypeError(`${name} must be ${expected}`);
}

export function withDefaults<T extends object>(defaults: T, options?: Partial<T>): T {
  if (options === undefined) return defaults;
  if (typeof options !== "object") throw new TypeError("options must be an object");
  const merged = { ...defaults };
  for (const name in options) {
    if (!(name in defaults)) throw new TypeError(`unknown option ${name}`);
    if (options[name] === undefined) continue;
    validate(name as keyof typeof RULES, options[name]);
    merged[name] = options[name];
  }
  return merged;
}
