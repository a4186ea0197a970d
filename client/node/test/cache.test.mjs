// The installed package on real servers, with both libraries. A second `Cache` stands for another process.

import assert from "node:assert/strict";
import { createHook } from "node:async_hooks";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { writeFileSync } from "node:fs";
import { describe, it } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";
import { Cache, UnavailableError } from "larder-cache";
import { RESP_TYPES } from "redis";
import stretchLeases from "./stretch-leases.cjs";
import { connect, gate, host, ignore, LARDER_SERVER, newServer, PATIENCE_MS, REDIS_SERVER, startCluster, until } from "./support.mjs";

const { equal, deepEqual, ok, match, rejects, throws } = assert;
const NEVER_MS = 3_600_000;
const IMPATIENT = { serverTimeoutMs: 500 };
const unexpected = () => assert.fail("unexpected load");
const herd = (cache, loader, options) => Promise.all(Array.from({ length: 10 }, () => cache.getOrLoad("k", loader, options)));
const all = (value) => Array(10).fill(value);
const statusOf = async (admin) => (await admin.call("CACHE.GET", "k", "LEASE", NEVER_MS))[1];

/** A cache whose limits a slow machine does not reach. */
function newCache(t, client, options) {
  const errors = [];
  const limits = { serverTimeoutMs: NEVER_MS, waitMaxMs: NEVER_MS, ttlMs: NEVER_MS, negativeTtlMs: NEVER_MS };
  const cache = new Cache(client, { ...limits, onError: (error) => errors.push(error), ...options });
  t.after(() => cache.close());
  return Object.assign(cache, { errors });
}

async function isCaching(cache, key = "probe") {
  await cache.getOrLoad(key, () => 1);
  let isHit = true;
  await cache.getOrLoad(key, () => ((isHit = false), 1));
  return isHit;
}

/** Starts a load of `k`, and returns its gate with the call. */
async function startLoad(cache, options) {
  const loader = gate();
  loader.result = cache.getOrLoad("k", loader, options);
  await until(() => loader.calls);
  return loader;
}

/** The call's value if it needs neither a timer nor a reply. */
const atOnce = (call) => Promise.race([call, nextTurn("delayed")]);

function suite(library) {
  const test = (name, body) => it(`${library}: ${name}`, { timeout: 3 * PATIENCE_MS }, body);
  const onServer = (name, { binary, client: clientOptions, ...options }, body) =>
    test(name, async (t) => {
      const server = await (await newServer(t)).start(binary);
      const client = connect(t, library, server.port, clientOptions);
      if (!options.loadMaxMs) stretchLeases(client);
      await client.ping();
      const other = () => newCache(t, stretchLeases(connect(t, library, server.port)));
      await body({ t, server, admin: server.admin, client, other, cache: newCache(t, client, options) });
    });

  onServer("a page is one query, whose loader may ask for the same keys", {}, async ({ cache, admin }) => {
    const queries = [];
    const loader = async (ids) => (queries.push(ids), new Map([[1, await cache.getOrLoad("row:2", () => 5)], [2, 6]]));
    deepEqual([...(await cache.getOrLoadMany([2, 0, 1, 2], loader, { key: (id) => `row:${id}` }))], [[2, 6], [1, 5]]);
    deepEqual(queries, [[2, 0, 1]]);
    await rejects(cache.getOrLoadMany(["k"], (ids) => ids), /must return a Map/);
    equal(await statusOf(admin), "lease");
    await rejects(cache.getOrLoadMany([1, "1"], unexpected), /different keys/);
  });

  onServer("counts keys, and tells a miss from an absence", {}, async ({ cache, server }) => {
    equal(await cache.get("k"), undefined);
    await cache.getOrLoad("k", () => 1);
    await cache.getOrLoadMany(["k", "a", "b"], () => new Map());
    equal(await cache.get("a"), null);
    await cache.getOrLoad("deleted", () => cache.delete("deleted"));
    await rejects(cache.getOrLoad("failing", unexpected));
    await server.kill();
    equal(await cache.get("k"), undefined);
    deepEqual(cache.stats(), { localHits: 0, hits: 2, misses: 7, stale: 0, loads: 5, failures: 1, refused: 1, serverErrors: 1 });
  });

  onServer("get keeps no lease of a rule, and a refused set leaves no old value", {}, async ({ cache, admin }) => {
    await admin.call("CACHE.RULE", "SET", "k", "lease", "on");
    equal(await cache.get("k"), undefined);
    await until(async () => (await statusOf(admin)) === "lease");
    deepEqual([await cache.set("k", 1), await cache.set("k", 2, { tags: [""] }), await admin.exists("k")], [true, false, 0]);
  });

  onServer("local copies stay within their size", { localBytes: 10_000, localAgeMs: NEVER_MS }, async ({ cache }) => {
    const hasCopy = async (key, before = cache.stats().localHits) => (await cache.get(key), cache.stats().localHits > before);
    for (let key = 0; key < 20; key++) {
      await cache.set(String(key), "v".repeat(1000));
      await until(() => hasCopy(String(key)));
    }
    await cache.set("huge", "v".repeat(20_000));
    deepEqual([await hasCopy("0"), await hasCopy("huge"), await hasCopy("huge"), await hasCopy("19")], [false, false, false, true]);
  });

  const backoff =
    library === "ioredis"
      ? { retryStrategy: () => NEVER_MS, clusterRetryStrategy: () => NEVER_MS }
      : { defaults: { socket: { reconnectStrategy: NEVER_MS } } };

  async function newCluster(t, size, options, clientOptions) {
    const servers = await Promise.all(Array.from({ length: size }, () => newServer(t)));
    const ports = servers.map(({ port }) => port);
    const client = connect(t, library, ports, { keyPrefix: "app:", enableAutoPipelining: true, ...clientOptions });
    const early = newCache(t, client, IMPATIENT);
    equal(await early.getOrLoad("early", () => 1), 1);
    const primaries = await startCluster(servers);
    const cache = newCache(t, client, options);
    const keys = Array.from({ length: 10 }, (_, n) => [`é${n}`, `{${n}}a`, `{}{${n}}`]).flat();
    for (const key of keys) await until(async () => (await isCaching(early, key)) && isCaching(cache, key));
    const lost = (await primaries[0].admin.keys("*")).map((key) => key.slice("app:".length));
    ok(lost.length > 0 && lost.length < keys.length);
    return { client, cache, primaries, keys, lost, kept: keys.filter((key) => !lost.includes(key)) };
  }

  test("a cluster routes keys, and a dead shard affects only its own", async (t) => {
    const { client, cache, primaries, keys, lost, kept } = await newCluster(t, 3);
    for (const { admin } of primaries) await admin.config("RESETSTAT");
    for (const key of keys) {
      await cache.delete(key);
      equal(await cache.getOrLoad(key, () => "old", { tags: ["t"] }), "old");
    }
    await cache.invalidate("t");
    for (const key of keys) equal(await cache.getOrLoad(key, () => "new"), "new");
    for (const { admin } of primaries) assert.doesNotMatch(await admin.info("errorstats"), /MOVED/);
    // An outdated topology leads to redirects.
    const [first] = client.slots;
    for (const slot of client.slots.keys()) client.slots[slot] = library === "ioredis" ? [...first] : first;
    for (const key of keys) equal(await cache.getOrLoad(key, unexpected), "new");
    await primaries[0].kill();
    await rejects(cache.invalidate("other"), UnavailableError);
    equal(await cache.getOrLoad(lost[0], () => "loaded"), "loaded");
    for (const key of lost) equal(await atOnce(cache.getOrLoad(key, () => "loaded")), "loaded");
    for (const key of kept) equal(await cache.getOrLoad(key, unexpected), "new");
  });

  test("no command for a dead primary goes to another node, which would wait to forward it", async (t) => {
    const { cache, primaries, lost } = await newCluster(t, 3);
    for (const { admin } of primaries) await admin.config("RESETSTAT");
    await primaries[0].kill();
    await Promise.all(lost.map((key) => cache.getOrLoad(key, () => 1)));
    await rejects(cache.delete(lost[0]), UnavailableError);
    for (const { admin } of primaries.slice(1)) assert.doesNotMatch(await admin.info("commandstats"), /_(cache.get|exists|del):/);
  });

  test("uses a restarted cluster during the client's backoff", async (t) => {
    const { cache, primaries, keys } = await newCluster(t, 3, IMPATIENT, backoff);
    await Promise.all(primaries.map((server) => server.kill()));
    for (const key of keys) equal(await cache.getOrLoad(key, () => 2), 2);
    await Promise.all(primaries.map((server) => server.restart()));
    for (const key of keys) await until(() => isCaching(cache, key));
    await until(() => cache.invalidate("t").then(() => true, ignore));
  });

  onServer("uses a restarted server during the client's backoff", { client: backoff }, async ({ server, admin, client, cache }) => {
    await client.select(3);
    ok(await isCaching(cache));
    let hasEnded = false;
    client.on("end", () => (hasEnded = true));
    for (const key of ["first", "second"]) {
      await server.kill();
      equal(await cache.getOrLoad(key, () => 2), 2);
      await server.restart();
      await until(() => isCaching(cache, key));
      await admin.select(3);
      equal(await admin.get(key), "1");
      await cache.delete(key);
      equal(await admin.get(key), null);
    }
    ok(!hasEnded);
  });

  const shortBackoff = library === "ioredis" ? { retryStrategy: () => 3000 } : { defaults: { socket: { reconnectStrategy: 3000 } } };

  onServer("removals in the client's queue spare a later write", { client: shortBackoff }, async ({ server, admin, client, cache }) => {
    ok(await isCaching(cache));
    const isReady = () => client.isReady ?? client.status === "ready";
    await server.kill();
    await until(() => !isReady());
    const remove = () => Promise.all([cache.delete("k"), cache.invalidate("t")]).then(() => true, ignore);
    const removal = until(remove);
    await until(() => cache.errors.length);
    await server.restart();
    await removal;
    ok(await cache.set("k", "new", { tags: ["t"] }));
    await until(isReady);
    await client.ping();
    equal(await admin.get("k"), '"new"');
  });

  test("an invalidation that waits for a silent shard holds up no other shard", async (t) => {
    const { cache, primaries, kept } = await newCluster(t, 3, IMPATIENT);
    for (const { admin } of primaries) await admin.config("SET", "forward-timeout", NEVER_MS);
    const [tagged] = await primaries[1].admin.keys("*");
    await primaries[1].admin.call("CACHE.TAG", tagged, "soft");
    await primaries[0].pause();
    await rejects(cache.invalidate(..."abcdefgh", "soft"), UnavailableError);
    await until(async () => !(await primaries[1].admin.exists(tagged)));
    for (const key of kept) await until(() => isCaching(cache, key));
    primaries[0].resume();
    await until(() => cache.invalidate("a").then(() => true, ignore));
  });

  test("finds the successor of a silent primary, and deletes there", async (t) => {
    const { cache, primaries, lost } = await newCluster(t, 6, IMPATIENT);
    await primaries[0].pause();
    await cache.delete(lost[0]).catch(ignore);
    let loads = 1;
    await until(async () => {
      const before = loads;
      assert.notEqual(await cache.getOrLoad(lost[0], () => ++loads), 1);
      return loads === before;
    });
  });

  test("a process exits if it closes its cluster client while the cache fetches the topology", async (t) => {
    const primaries = await startCluster(await Promise.all([newServer(t), newServer(t), newServer(t)]));
    const args = ["test/shutdown.cjs", library, ...primaries.map(({ port }) => port)];
    const child = spawn(process.execPath, args, { stdio: ["ignore", "pipe", "inherit"] });
    t.after(() => child.kill());
    await once(child.stdout, "data");
    await primaries[0].kill();
    await until(() => child.exitCode !== null);
    equal(child.exitCode, 0);
  });

  onServer("a failed deletion rejects, hides the key, and is repeated", {}, async ({ server, admin, cache }) => {
    await cache.getOrLoad("k", () => "old");
    await cache.getOrLoad("tagged", () => "old", { tags: ["t"] });
    await cache.getOrLoad("kept", () => "old");
    await admin.save();
    await server.kill();
    equal(await cache.getOrLoad("k", () => "loaded"), "loaded");
    await rejects(cache.delete("k"), UnavailableError);
    await rejects(atOnce(cache.invalidate("t")), UnavailableError);
    await server.start();
    await until(async () => String(await admin.keys("*").catch(ignore)) === "kept");
  });

  onServer("a herd of processes loads once, and each exits by itself", {}, async ({ t, server, admin }) => {
    await admin.acl("SETUSER", "default", "-del");
    const exits = [1, 2].map(() => {
      const child = spawn(process.execPath, ["test/herd.cjs", library, server.port], { stdio: "inherit" });
      t.after(() => child.kill());
      return once(child, "exit");
    });
    // A renewal follows only one that the server has accepted.
    await until(async () => (await admin.get("started")) === "2" && (await server.calls("cache.renew")) >= 2);
    await admin.set("open", 1);
    for (const exit of exits) deepEqual(await exit, [0, null]);
    equal(await admin.get("loads"), "1");
  });

  const typeMapping = { [RESP_TYPES.BLOB_STRING]: Buffer, [RESP_TYPES.MAP]: Map };
  const variants =
    library === "ioredis"
      ? [{ protocol: 2, enableAutoPipelining: true, stringNumbers: true }, { protocol: 3, replyMapping: "resp3" }]
      : [{ RESP: 2 }, { RESP: 3, commandOptions: { typeMapping } }];
  for (const [kind, binary] of Object.entries({ Larder: LARDER_SERVER, Redis: REDIS_SERVER })) {
    for (const [index, variant] of variants.entries()) {
      const options = { binary, prefix: "p:", client: { keyPrefix: "app:", ...variant } };
      onServer(`callers get equal copies on ${kind} with RESP${index + 2}`, options, async ({ admin, cache }) => {
        let loads = 0;
        const values = await herd(cache, () => ({ at: new Date(loads++), none: undefined }));
        deepEqual(values, all({ at: "1970-01-01T00:00:00.000Z" }));
        equal(new Set(values).size, 10);
        deepEqual(await herd(cache, unexpected), values);
        deepEqual(await admin.keys("*"), ["app:p:k"]);
        for (const value of [null, undefined, 0, false, ""]) {
          await cache.delete("k");
          equal(await cache.getOrLoad("k", () => value), value ?? null);
          equal(await cache.getOrLoad("k", unexpected), value ?? null);
        }
        await admin.set("app:p:k", "{undecodable");
        deepEqual(await herd(cache, () => ++loads), all(2));
        equal(await admin.get("app:p:k"), "2");
        deepEqual(cache.errors, []);
      });
    }

    onServer(`TTLs have jitter on ${kind}`, { binary, jitter: 0.5, negativeTtlMs: 1e6 }, async ({ admin, cache }) => {
      const ttls = [];
      for (let n = 0; n < 30; n++) ttls.push(await cache.getOrLoad(`${n}`, () => n, { ttlMs: 1e9 }).then(() => admin.pttl(`${n}`)));
      const [min, max] = [Math.min(...ttls), Math.max(...ttls)];
      ok(min > 4.9e8 && max <= 1e9 && max - min > 1e8, String(ttls));
      await cache.getOrLoad("k", () => null);
      const ttl = await admin.pttl("k");
      ok(ttl > 0 && ttl <= 1e6);
    });

    onServer(`a deletion overtakes a load on ${kind}`, { binary }, async ({ cache }) => {
      const old = await startLoad(cache);
      await cache.delete("k");
      equal(await cache.getOrLoad("k", () => "new"), "new");
      old.resolve("old");
      equal(await old.result, "old");
      equal(await cache.getOrLoad("k", unexpected), "new");
      deepEqual(cache.errors, []);
    });

    onServer(`a hung loader holds others up for waitMaxMs on ${kind}`, { binary, waitMaxMs: 200 }, async ({ cache }) => {
      await startLoad(cache);
      deepEqual(await herd(cache, () => 1), all(1));
    });

    onServer(`a loader may ask for its own key, or for one that waits for it, on ${kind}`, { binary }, async ({ cache }) => {
      const nested = (outer, inner, ready) => cache.getOrLoad(outer, () => ready().then(() => cache.getOrLoad(inner, () => 1)));
      equal(await nested("k", "k", nextTurn), 1);
      const both = gate();
      const calls = Promise.all([nested("a", "b", both), nested("b", "a", both)]);
      await until(() => both.calls === 2);
      both.resolve();
      deepEqual(await calls, [1, 1]);
      await nested("c", "d", nextTurn);
      for (const key of "kabcd") equal(await cache.getOrLoad(key, unexpected), 1);
    });

    onServer(`a full ${kind} costs a herd one load`, { binary }, async ({ server, admin, cache }) => {
      await admin.config("SET", "maxmemory-policy", "noeviction", "maxmemory", 1);
      await until(() => admin.set("ballast", 1).then(ignore, Boolean));
      let loads = 0;
      deepEqual(await herd(cache, () => ++loads), all(1));
      match(String(cache.errors), /OOM/);
      if (kind === "Larder") equal(await server.calls("cache.fail"), 1);
    });
  }

  onServer("a refused fill serves later calls, unless a removal may have come first", {}, async ({ admin, client, cache }) => {
    await admin.config("SET", "maxmemory-policy", "noeviction", "maxmemory", 1);
    await until(() => admin.set("ballast", 1).then(ignore, Boolean));
    for (const [expected, tags, meanwhile] of [
      ["old", [], ignore],
      ["new", ["t"], () => admin.call("CACHE.INVALIDATE", "t")],
      ["new", [], () => admin.del("k").then(() => statusOf(admin))],
    ]) {
      const load = await startLoad(cache, { tags });
      await meanwhile();
      const later = herd(cache, () => "new", { tags });
      await client.ping();
      load.resolve("old");
      await load.result;
      await admin.del("k");
      deepEqual(await later, all(expected));
    }
  });

  onServer("a refresh that asks for its own key does not renew the stale value", { staleMs: NEVER_MS }, async ({ cache }) => {
    await cache.getOrLoad("k", () => "old", { ttlMs: 1 });
    await until(async () => (await cache.getOrLoad("k", () => cache.getOrLoad("k", () => "new"))) === "new");
  });

  onServer("no value is taken for the absent marker", { codec: { stringify: String, parse: String } }, async ({ admin, cache }) => {
    await cache.getOrLoad("absent", () => null);
    const marker = await admin.get("absent");
    await admin.set("unflagged", marker);
    equal(await cache.getOrLoad("unflagged", unexpected), null);
    equal(await cache.getOrLoad("k", () => marker), marker);
    equal(await cache.getOrLoad("k", unexpected), marker);
  });

  for (const remove of ["delete", "invalidate"]) {
    onServer(`a call after another process's ${remove} gets no older load`, {}, async ({ cache, client, other }) => {
      const old = await startLoad(cache, { tags: ["k"] });
      await other()[remove]("k");
      const later = herd(cache, () => "new");
      await client.ping();
      old.resolve("old");
      deepEqual(await later, all("new"));
      equal(await old.result, "old");
      equal(await cache.getOrLoad("k", unexpected), "new");
    });
  }

  onServer("a waiting call leaves the connection free", {}, async ({ server, cache, other }) => {
    const load = await startLoad(other());
    const waiting = herd(cache, unexpected);
    await until(async () => (await server.calls("cache.get")) > 15);
    ok(await isCaching(cache));
    load.resolve(1);
    deepEqual(await waiting, all(1));
  });

  onServer("a stale value is returned during its refresh, until a deletion", { staleMs: NEVER_MS }, async ({ admin, cache }) => {
    for (const outcome of ["resolve", "reject"]) {
      equal(await cache.getOrLoad("k", () => "old", { ttlMs: 1 }), "old");
      const refresh = gate();
      await until(async () => (deepEqual(await herd(cache, refresh), all("old")), refresh.calls));
      deepEqual(await herd(cache, refresh), all("old"));
      equal(refresh.calls, 1);
      refresh[outcome](7);
      await until(async () => (outcome === "reject" ? cache.errors.includes(7) : (await admin.get("k")) === "7"));
      equal(await cache.getOrLoad("k", gate()), outcome === "reject" ? "old" : 7);
      await cache.delete("k");
    }
    equal(await cache.getOrLoad("k", () => "new"), "new");
  });

  onServer("errors of the loader, the codec and the fill release the lease", {}, async ({ admin, cache }) => {
    let loads = 0;
    const failing = () => assert.fail(`load ${++loads}`);
    for (const failure of [
      () => Promise.all(all("k").map((key) => rejects(cache.getOrLoad(key, failing), /load 1$/))),
      () => rejects(cache.getOrLoad("k", () => 1n), TypeError),
      () => rejects(cache.getOrLoad("k", () => ignore), TypeError),
      async () => deepEqual(await herd(cache, () => 1, { tags: Array.from({ length: 65 }, (_, n) => `${n}`) }), all(1)),
    ]) {
      await failure();
      equal(await statusOf(admin), "lease");
      await admin.multi().set("k", 1).del("k").exec();
    }
    match(String(cache.errors), /64/);
    for (let n = 0; n < 5; n++) await rejects(cache.getOrLoad("k", failing));
    deepEqual(await herd(cache, () => 1), all(1));
  });

  onServer("a rule's stale-if-error covers a failed load", {}, async ({ admin, cache }) => {
    await admin.call("CACHE.RULE", "SET", "k", "lease", "on", "stale-if-error", "1h");
    await cache.getOrLoad("k", () => "old", { ttlMs: 1 });
    await until(async () => (equal(await cache.getOrLoad("k", unexpected), "old"), cache.errors.length));
  });

  onServer("a hung loader loses its lease", { loadMaxMs: 600 }, async ({ cache }) => {
    await startLoad(cache);
    deepEqual(await herd(cache, () => 1), all(1));
  });

  onServer("leases are long if renewals are refused", {}, async ({ t, admin, client, cache }) => {
    await admin.acl("SETUSER", "default", "-cache.renew");
    await startLoad(cache);
    const { mock } = t.mock.method(client, "sendCommand");
    await until(async () => (await isCaching(cache)) && mock.calls.some(({ arguments: [sent] }) => (sent.args ?? sent).includes("30000")));
  });

  onServer("a pause opens the breaker, and the late lease is released", IMPATIENT, async ({ server, admin, cache }) => {
    await server.pause();
    let loads = 0;
    deepEqual(await herd(cache, () => ++loads), all(1));
    deepEqual(await atOnce(herd(cache, () => ++loads)), all(2));
    equal(cache.errors.length, 1);
    server.resume();
    await until(() => server.calls("cache.renew"));
    equal(await statusOf(admin), "lease");
    await until(() => isCaching(cache));
  });

  onServer("a load that ends during a pause is stored after it", IMPATIENT, async ({ server, admin, cache }) => {
    // A slow reply leaves the load without a lease, so it starts again.
    let load;
    await until(async () => {
      load?.resolve(0);
      await load?.result;
      await until(() => isCaching(cache));
      await admin.del("k");
      cache.errors.length = 0;
      load = await startLoad(cache);
      return cache.errors.length === 0;
    });
    await server.pause();
    load.resolve(1);
    equal(await load.result, 1);
    server.resume();
    await until(() => admin.get("k"));
  });

  onServer("a write ends the repetition of a refused deletion", {}, async ({ admin, cache }) => {
    await admin.acl("SETUSER", "default", "-del");
    await rejects(cache.delete("k"), /NOPERM/);
    ok(await cache.set("k", "new"));
    equal(await cache.getOrLoad("k", unexpected), "new");
  });

  onServer("a refused removal hides the key until it succeeds", {}, async ({ admin, cache }) => {
    for (const [remove, command] of Object.entries({ delete: "del", invalidate: "cache.invalidate" })) {
      await cache.getOrLoad("k", () => "old", { tags: ["k"] });
      await admin.acl("SETUSER", "default", `-${command}`);
      await rejects(cache[remove]("k"), /NOPERM/);
      const overtaken = await startLoad(cache, { tags: ["k"] });
      await rejects(cache[remove]("k"), /NOPERM/);
      equal(await atOnce(cache.getOrLoad("k", () => "new", { tags: ["k"] })), "new");
      overtaken.resolve("old");
      await admin.acl("SETUSER", "default", `+${command}`);
      await until(async () => !(await admin.exists("k")));
      await cache[remove]("k");
    }
  });

  test("starts in an outage, and follows the address from Redis to Larder and back", async (t) => {
    const server = await newServer(t);
    const client = connect(t, library, server.port);
    const cache = newCache(t, client, { ...IMPATIENT, staleMs: 1 });
    equal(await cache.getOrLoad("k", () => 1), 1);
    equal(await atOnce(cache.getOrLoad("k", () => 2)), 2);
    await server.start(REDIS_SERVER);
    await until(() => isCaching(cache));
    await until(async () => /needs a Larder server/.test(await cache.invalidate("t").catch(String)));
    match(String(cache.errors), /staleMs/);
    await server.kill();
    await server.start();
    await until(() => client.ping().catch(ignore));
    await until(() => cache.getOrLoad("k", () => 1, { tags: ["t"] }).then(() => server.admin.exists("k")));
    deepEqual(await server.admin.call("CACHE.TAGS", "k"), ["t"]);
    await server.kill();
    await server.start(REDIS_SERVER, ["--dbfilename", "empty.rdb"]);
    await until(() => isCaching(cache));
  });

  if (library !== "ioredis") return;

  onServer("follows a failover by Sentinel", {}, async ({ t, server }) => {
    const replica = await (await newServer(t)).start();
    await replica.admin.replicaof(host, server.port);
    await until(async () => (await replica.admin.info("replication")).includes("master_link_status:up"));
    const sentinel = await newServer(t);
    const file = `${sentinel.folder}/sentinel.conf`;
    writeFileSync(file, `sentinel monitor main ${host} ${server.port} 1\n`);
    await sentinel.start(REDIS_SERVER, [file, "--sentinel"]);
    const cache = newCache(t, connect(t, library, server.port, { name: "main", sentinels: [{ host, port: sentinel.port }] }));
    ok(await isCaching(cache));
    await until(() => sentinel.admin.call("SENTINEL", "FAILOVER", "main").catch(ignore));
    await server.kill();
    await until(() => isCaching(cache, "k"));
    ok(await replica.admin.exists("k"));
  });

  onServer("rejects bad arguments, and survives a throwing onError", {}, async ({ t, admin, client, cache }) => {
    throws(() => new Cache({ sendCommand() {} }), /expected a Redis/);
    for (const options of [{ ttl: 1 }, { ttlMs: 0 }, { ttlMs: NaN }, { jitter: 2 }, { codec: {} }, { tags: [] }, 60]) {
      throws(() => new Cache(client, options), TypeError);
    }
    for (const options of [{ staleMs: 1 }, { tags: "t" }]) await rejects(cache.getOrLoad("k", unexpected, options), TypeError);
    await rejects(cache.delete(undefined), TypeError);
    await rejects(cache.invalidate(["t"]), TypeError);
    cache.close();
    await rejects(cache.getOrLoad("k", unexpected), /closed/);
    await admin.rpush("k", 1);
    const { mock } = t.mock.method(process, "emitWarning", ignore);
    equal(await newCache(t, client, { onError: assert.ifError }).getOrLoad("k", () => 1), 1);
    await until(() => mock.calls.some((call) => call.arguments[0].includes("WRONGTYPE")));
  });
}

describe("on servers", { concurrency: 6 }, () => ["ioredis", "node-redis"].forEach(suite));

it("a stalled event loop is not an outage", async (t) => {
  // The reply takes two turns of the loop, as with node-redis, which writes in one and reads in the next.
  const sendCommand = () => nextTurn().then(() => nextTurn({ status: "hit", value: "1" }));
  const cache = newCache(t, { isPubSubActive: false, isReady: true, sendCommand }, { serverTimeoutMs: 20 });
  const call = cache.getOrLoad("k", unexpected);
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 100);
  equal(await call, 1);
});

it("renewals do not pile up behind an unanswered one", async (t) => {
  t.mock.timers.enable({ apis: ["setInterval"] });
  const renewal = gate();
  const sendCommand = async ([name]) => (name === "CACHE.RENEW" ? renewal() : { status: "lease", token: 1 });
  await startLoad(newCache(t, { isPubSubActive: false, isReady: true, sendCommand }, { loadMaxMs: NEVER_MS }));
  for (let n = 0; n < 5; n++) t.mock.timers.tick(500);
  equal(renewal.calls, 1);
});

it("a burst for one key shares its lookup, and sleeps through the polls", async (t) => {
  const WAITERS = 5000;
  let requests = 0;
  let promises = 0;
  const hook = createHook({ init: () => promises++ });
  const sendCommand = async () => {
    if (++requests === 3) hook.enable();
    if (requests < 6) return { status: "wait" };
    hook.disable();
    return { status: "hit", value: "1" };
  };
  const cache = newCache(t, { isPubSubActive: false, isReady: true, sendCommand });
  const calls = Promise.all(Array.from({ length: WAITERS }, () => cache.getOrLoad("k", unexpected)));
  await until(() => requests >= 6);
  await calls;
  equal(requests, 6);
  ok(promises < WAITERS, String(promises));
});
