// Follows the manual of d857451 for the Node adapter.      node node.mjs PORT
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import { Redis } from "ioredis";
import { Cache, Loaded, UnavailableError } from "larder-cache";
import { createClient } from "redis";

const address = { host: "127.0.0.1", port: Number(process.argv[2]) };

async function useCache(client, prefix) {
  const errors = [];
  const cache = new Cache(client, {
    prefix,
    ttlMs: 300_000,
    negativeTtlMs: 60_000,
    staleMs: 60_000,
    jitter: 0.1,
    // A slow machine must not look like an outage.
    serverTimeoutMs: 60_000,
    waitMaxMs: 10_000,
    loadMaxMs: 30_000,
    localBytes: 0,
    localAgeMs: 1000,
    codec: JSON,
    onError: (error) => errors.push(error),
  });
  assert.equal(await cache.getOrLoad("product:7", () => "tea", { ttlMs: 600_000, tags: ["catalog"] }), "tea");
  assert.equal(await cache.getOrLoad("product:7", () => "not loaded"), "tea");
  await cache.invalidate("catalog", "other");
  assert.equal(await cache.get("product:7"), undefined);
  assert.equal(await cache.set("product:7", "milk", { ttlMs: 600_000, tags: ["catalog"] }), true);
  assert.equal(await cache.get("product:7"), "milk");
  await cache.delete("product:7");
  assert.equal(await cache.getOrLoad("product:7", () => undefined), null);
  assert.equal(await cache.get("product:7"), null);

  const findProducts = async () => new Map([[8, new Loaded("rice", { ttlMs: 600_000, tags: ["brand:1"] })]]);
  const page = await cache.getOrLoadMany([8, 9], findProducts, { key: (id) => `product:${id}` });
  assert.deepEqual(page, new Map([[8, "rice"]]));
  assert.equal(await cache.get("product:8"), "rice");
  await cache.invalidate("brand:1");
  assert.equal(await cache.get("product:8"), undefined);

  const stats = cache.stats();
  assert.ok(stats.hits > 0 && stats.misses > 0 && stats.loads > 0);
  assert.partialDeepStrictEqual(stats, { localHits: 0, stale: 0, failures: 0, refused: 0, serverErrors: 0 });
  assert.deepEqual(errors, []);
  await cache.close();
}

assert.equal(createRequire(import.meta.url)("larder-cache").Cache, Cache);
assert.ok(UnavailableError.prototype instanceof Error);

const ioredis = new Redis(address);
await useCache(ioredis, "ioredis:");
ioredis.disconnect();

const nodeRedis = await createClient({ socket: address }).connect();
await useCache(nodeRedis, "node-redis:");
nodeRedis.destroy();
