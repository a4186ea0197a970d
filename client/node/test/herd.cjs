// One process of a herd. Its loader ends when the key `open` exists. It exits by itself once its client is closed.

const assert = require("node:assert/strict");
const { setTimeout: sleep } = require("node:timers/promises");
const { Cache } = require("larder-cache");
const stretchLeases = require("./stretch-leases.cjs");

async function main(library, port) {
  const socket = { host: "127.0.0.1", port: Number(port) };
  const client = library === "ioredis" ? new (require("ioredis"))(socket) : await require("redis").createClient({ socket }).connect();
  const cache = new Cache(stretchLeases(client), { serverTimeoutMs: 60_000, waitMaxMs: 60_000, onError() {} });
  const loader = async () => {
    await client.incr("loads");
    while (!(await client.exists("open"))) await sleep(20);
    return "value";
  };
  const calls = Array.from({ length: 20 }, () => cache.getOrLoad("k", loader));
  await client.incr("started");
  assert.deepEqual(await Promise.all(calls), Array(20).fill("value"));

  // Leaves a renewal, a pending deletion and a probe behind.
  await new Promise((started) => cache.getOrLoad(`hung:${process.pid}`, () => new Promise(() => started())));
  await assert.rejects(cache.delete("k"), /NOPERM/);
  await client.disconnect();
  assert.equal(await cache.getOrLoad("other", () => 1), 1);
  process.exitCode = 0;
}

process.exitCode = 1;
main(...process.argv.slice(2));
