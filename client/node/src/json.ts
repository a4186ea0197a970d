// The types of values that have been stored as JSON.

/** The type of `JSON.parse(JSON.stringify(value))` for a value of type `T`. */
export type Parsed<T> = unknown extends T ? T
  : T extends { toJSON(): infer Json } ? Json
  : T extends string | number | boolean | null | undefined ? T
  : T extends symbol | ((...args: never[]) => unknown) ? undefined
  : T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> ? Record<string, never>
  // Unlike a mapped array, this one is resolved lazily, which recursive types need.
  : T extends readonly (infer Item)[] ? (Item[] extends T ? Parsed<Item>[] : { [Key in keyof T]: Parsed<T[Key]> })
  : { [Key in keyof T]: Parsed<T[Key]> };

/** What a cache with the codec `C` returns for a value of type `T`. */
export type Restored<T, C> = C extends JSON ? ([Parsed<T>] extends [T] ? T : Parsed<T>) : T;

/** Makes an overload apply only if JSON is known to change `T`. Generic callers then get the next one, with `T` itself. */
export type IfChanged<T, C> = C extends JSON ? ([Parsed<T>] extends [T] ? never : unknown) : never;
