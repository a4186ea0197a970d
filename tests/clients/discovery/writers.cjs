// writers.cjs HOST:PORT,...: ioredis, node-redis and the Node adapter, as writers of main.py.

const assert = require("node:assert");
const { Redis } = require("ioredis");
const { Cache } = require("larder-cache");
const { createSentinel } = require("redis");
const { ioredisOptions, keepWriting, sentinels } = require("./report.cjs");

const logErrors = (client) => client.on("error", (error) => console.log(String(error)));
const ioredis = (options) => logErrors(new Redis({ ...ioredisOptions, commandTimeout: 1000, ...options }));

function nodeRedis(options) {
  return logErrors(createSentinel({ name: "mymaster", sentinelRootNodes: sentinels, ...options })).connect();
}

function plain(name, primary, source = primary) {
  keepWriting(name, (number) => primary.set(`${name}:${number}`, "1"), (number) => source.get(`${name}:${number}`));
}

async function main() {
  console.log("writers ioredis ioredis+replicas node-redis node-redis+replicas larder-node");
  plain("ioredis", ioredis());
  plain("ioredis+replicas", ioredis(), ioredis({ role: "slave" }));
  plain("node-redis", await nodeRedis());
  plain("node-redis+replicas", await nodeRedis({ replicaPoolSize: 1 }));
  const cache = new Cache(ioredis(), { prefix: "larder-node:", ttlMs: 600_000 });
  const write = async (number) => assert(await cache.set(String(number), 1), "the value was not stored");
  keepWriting("larder-node", write, (number) => cache.get(String(number)));
}

main();
