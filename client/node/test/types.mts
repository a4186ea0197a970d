// Compiled against the installed package, never run.

import { Cluster, Redis } from "ioredis";
import { Cache, type Codec, Loaded, type Parsed } from "larder-cache";
import { createClient, createCluster, RESP_TYPES } from "redis";

const cache = new Cache(new Redis(), { codec: JSON, onError: console.error });
new Cache(new Cluster([]));
new Cache(createClient({ RESP: 2 }));
new Cache(createClient({ RESP: 3 }).withTypeMapping({ [RESP_TYPES.BLOB_STRING]: Buffer }));
new Cache(createCluster({ rootNodes: [] }));
// @ts-expect-error: a promise is not a client
new Cache(createClient().connect());

declare function find(): Promise<{ id: number } | undefined>;
export const row: { id: number } | null = await cache.getOrLoad("k", find, { tags: ["t"] as const });
// @ts-expect-error: the row may not exist
export const certain: { id: number } = await cache.getOrLoad("k", find);

declare function findOrder(): Promise<{ at: Date; lines: { sent?: Date; count: number }[] } | undefined>;
export const loaded: string | undefined = (await cache.getOrLoad("k", findOrder))?.at;
// @ts-expect-error: JSON turns a Date into a string
(await cache.getOrLoad("k", findOrder))?.at.getTime();
export const text: string | null = await cache.getOrLoad("k", async () => new Loaded(new Date(), { ttlMs: 1 }));
export const chosen: number | null = await cache.getOrLoad("k", async () => (row ? new Loaded(1) : null));
export const page: Map<number, { at: string }> = await cache.getOrLoadMany([1], (ids) => new Map(ids.map((id) => [id, { at: new Date() }])));
export const tagged: Map<number, number> = await cache.getOrLoadMany([1], async () => new Map([[1, new Loaded(2)]]), { key: (id) => id.toFixed() });
export const got: { at: string } | null | undefined = await cache.get<{ at: Date }>("k");

declare const codec: Codec;
export const restored: Date | undefined = (await new Cache(new Redis(), { codec }).getOrLoad("k", findOrder))?.at;
export const annotated: Cache = new Cache(new Redis(), { prefix: "p" });
export const annotatedWithCodec: Cache = new Cache(new Redis(), { codec });
export const generic = <T,>(load: () => Promise<T>): Promise<T | null> => cache.getOrLoad("k", load);
type Json = string | null | Json[] | { [name: string]: Json };
declare const json: Json;
export const recursive: Json = await cache.getOrLoad("k", () => json);

declare const order: Parsed<Awaited<ReturnType<typeof findOrder>>>;
export const parsed: { at: string; lines: { sent?: string; count: number }[] } | undefined = order;
// @ts-expect-error: JSON turns a Date into a string
order?.at.getTime();
