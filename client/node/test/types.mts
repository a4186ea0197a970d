// Compiled against the installed package, never run.

import { Cluster, Redis } from "ioredis";
import { Cache, type Parsed } from "larder-cache";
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
export const loaded: Date | undefined = (await cache.getOrLoad("k", findOrder))?.at;
declare const order: Parsed<Awaited<ReturnType<typeof findOrder>>>;
export const parsed: { at: string; lines: { sent?: string; count: number }[] } | undefined = order;
// @ts-expect-error: JSON turns a Date into a string
order?.at.getTime();
