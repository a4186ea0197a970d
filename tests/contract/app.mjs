// `app.mjs ioredis|node-redis`: the Node adapter as an application of README.md.

import { createInterface } from "node:readline";
import { Cluster, Redis } from "ioredis";
import { Cache, Loaded } from "larder-cache";
import { createClient, createCluster } from "redis";

const READERS = 100;
const host = "127.0.0.1";
const isIoredis = process.argv[2] === "ioredis";
const results = new Map();
let client;
let cache;

const show = (value) => (value === null || value === undefined ? "null" : `x${Buffer.from(value.slice(0, 64)).toString("hex")}`);

function parse(word) {
  if (word === "error") throw new Error("the loader has failed");
  return word === "null" ? null : Buffer.from(word.slice(1), "hex").toString();
}

function query(id) {
  console.log(`${id} query`);
  return new Promise((resolve) => results.set(id, resolve)).then(parse);
}

async function open([ports], options) {
  const nodes = ports.split(",").map((port) => ({ host, port: Number(port) }));
  const login = options.user === "app" ? { username: "app", password: "secret" } : {};
  if (isIoredis) client = nodes.length > 1 ? new Cluster(nodes) : new Redis({ ...nodes[0], ...login });
  else if (nodes.length > 1) client = createCluster({ rootNodes: nodes.map((socket) => ({ socket })) });
  else client = createClient({ socket: nodes[0], ...login });
  client.on("error", () => {});
  await (isIoredis ? client.exists("k") : client.connect());
  cache = new Cache(client, {
    prefix: "c::",
    codec: { stringify: String, parse: String },
    ttlMs: Number(options.ttl),
    negativeTtlMs: Number(options["negative-ttl"]),
    staleMs: Number(options.stale),
    serverTimeoutMs: Number(options["server-timeout"]),
    waitMaxMs: 600_000,
    localBytes: Number(options["local-bytes"]),
    localAgeMs: Number(options["local-age"]),
    onError: console.error,
  });
}

async function readOften(key, count) {
  let value;
  for (let read = 0; read < count; read++) value = await cache.getOrLoad(key, () => "loaded");
  return value;
}

const VERBS = {
  open,
  close() {
    cache.close();
    if (isIoredis) client.disconnect();
    else client.destroy();
  },
  async load([key], options, id) {
    const chosen = { ttlMs: options.ttl && Number(options.ttl), tags: options["late-tag"]?.split(",") };
    return show(await cache.getOrLoad(key, async () => new Loaded(await query(id), chosen), { tags: options.tag?.split(",") }));
  },
  async many([list], _, id) {
    const page = (keys) => query(id).then((value) => new Map(keys.filter((key) => key !== "none").map((key) => [key, value + key])));
    const found = await cache.getOrLoadMany(list.split(","), page);
    return list.split(",").map((key) => show(found.get(key))).join();
  },
  burst: async ([key, count]) => show((await Promise.all(Array.from({ length: READERS }, () => readOften(key, count / READERS)))).at(-1)),
  get: async ([key]) => show(await cache.get(key)),
  "read-through": async ([key]) => show(await client.get(`c::${key}`)),
  set: async ([key, value]) => ((await cache.set(key, parse(value))) ? "ok" : "error"),
  delete: ([key]) => cache.delete(key),
  invalidate: ([tag]) => cache.invalidate(tag),
};

async function answer(id, verb, words) {
  const options = Object.fromEntries(words.filter((word) => word.includes("=")).map((word) => word.split("=")));
  try {
    console.log(`${id} ${(await VERBS[verb](words, options, id)) ?? "ok"}`);
  } catch (error) {
    console.error(error);
    console.log(`${id} error`);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [id, verb, ...words] = line.split(" ");
  if (verb === "result") results.get(id)(words[0]);
  else answer(id, verb, words);
}
process.exit();
