// What loaders return, and how it is stored. All of Larder's clients share the format: see docs/reference/adapters.md.

import { type Codec, type LoadOptions, withDefaults } from "./options";

export const ABSENT = "\0absent";
/** What Spring caches for null, whatever its serializer, as the client libraries decode it. */
const SPRING_NULL = Buffer.from("\xac\xed\0\x05sr\0+org.springframework.cache.support.NullValue\0\0\0\0\0\0\0\x01\x02\0\0xp", "latin1").toString();
const ESCAPE = "\0value";
const TWO_ZEROS = "\0\0";

/** A loader's value with its own TTL, and with tags beside those of the call. */
export class Loaded<T> {
  readonly #options: LoadOptions;

  constructor(readonly value: T, options?: LoadOptions) {
    this.#options = withDefaults<LoadOptions>({ ttlMs: undefined, tags: undefined }, options);
  }

  get ttlMs(): number | undefined {
    return this.#options.ttlMs;
  }

  get tags(): readonly string[] {
    return this.#options.tags ?? [];
  }
}

function needsEscape(text: string): boolean {
  return text.startsWith(TWO_ZEROS) || (text.startsWith(ABSENT) && text.slice(ABSENT.length).replaceAll(ESCAPE, "") === "");
}

export function encode(codec: Codec, value: unknown): string {
  if (value === null || value === undefined) return ABSENT;
  const text = codec.stringify(value);
  if (typeof text !== "string") throw new TypeError(`the codec cannot turn this ${typeof value} into a string`);
  return needsEscape(text) ? text + ESCAPE : text;
}

export function decode(codec: Codec, stored: string): unknown {
  if (stored === ABSENT || stored === SPRING_NULL) return null;
  const text = stored.slice(0, -ESCAPE.length);
  if (stored.endsWith(ESCAPE) && needsEscape(text)) return codec.parse(text);
  // The earlier format doubled a leading zero.
  return codec.parse(stored.startsWith(TWO_ZEROS) ? stored.slice(1) : stored);
}
