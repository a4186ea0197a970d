// app.cjs NAME PORT...: a Node.js process of the shop, with one ioredis client. Several ports are a cluster.
// ../shop.py and ../outage.py send its calls.

const readline = require('node:readline');
const Redis = require('ioredis');

// The adapter's default.
const NEGATIVE_TTL = 10;

const [name, ...ports] = process.argv.slice(2);
const nodes = ports.map((port) => ({ host: '127.0.0.1', port: Number(port) }));
const cache = nodes.length > 1 ? new Redis.Cluster(nodes) : new Redis(nodes[0]);
const results = new Map();

const views = {
  async page(key, ttl, query) {
    const cached = await cache.get(key);
    if (cached !== null) return cached;
    const version = await query();
    if (version) await cache.set(key, version, 'EX', ttl);
    else if (name === 'ioredis-control') await cache.set(key, 0, 'EX', NEGATIVE_TTL);
    return version;
  },
  async write(key, _ttl, query) {
    const version = await query();
    await cache.del(key);
    return version;
  },
  async session(key, ttl) {
    const value = await cache.get(key);
    if (value === null) return 0;
    await cache.set(key, value, 'EX', ttl);
    return value;
  },
  async lock(key, ttl, query) {
    if ((await cache.set(key, 1, 'EX', ttl, 'NX')) === null) return 0;
    await query();
    await cache.del(key);
    return 1;
  },
  async store(key, ttl) {
    await cache.set(key, 1, 'EX', ttl);
    return 1;
  },
};

if (name === 'ioredis-adapter') {
  const { Cache } = require('larder-cache');
  const products = new Cache(cache);
  views.page = async (key, ttl, query) =>
    (await products.getOrLoad(key, async () => (await query()) || null, { ttlMs: 1000 * ttl })) ?? 0;
  views.write = async (key, _ttl, query) => {
    const version = await query();
    await products.delete(key);
    return version;
  };
  // Jitter would move the mass expiry of the stored products into a calm phase.
  const exact = new Cache(cache, { jitter: 0 });
  const { store } = views;
  views.store = (key, ttl) =>
    key.startsWith('product:') ? exact.getOrLoad(key, () => 1, { ttlMs: 1000 * ttl }) : store(key, ttl);
}

async function answer(id, verb, key, ttl) {
  const query = () =>
    new Promise((resolve) => {
      results.set(id, resolve);
      console.log(`${id} query`);
    }).finally(() => results.delete(id));
  try {
    console.log(`${id} ${await views[verb](key, ttl, query)}`);
  } catch (error) {
    console.error(error);
    console.log(`${id} error`);
  }
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const [id, verb, ...words] = line.split(' ');
    if (verb === 'result') results.get(id)(Number(words[0]));
    else answer(id, verb, ...words);
  }
  cache.disconnect();
}

main();
