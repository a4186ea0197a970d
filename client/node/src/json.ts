// The types of values that have been stored as JSON.

/** The type of `JSON.parse(JSON.stringify(value))` for a value of type `T`. */
export type Parsed<T> = unknown extends T ? T
  : T extends { toJSON(): infer Json } ? Json
  : T extends string | number | boolean | null | undefined ? T
  : T extends symbol | ((...args: never[]) => unknown) ? undefined
  : T extends ReadonlyMap<unknown, unknown> | ReadonlySet<unknown> ? Record<string, never>
  : { [Key in keyof T]: Parsed<T[Key]> };
