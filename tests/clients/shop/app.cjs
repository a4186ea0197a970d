// app.cjs NAME PORT: a Node.js process of the shop, with one ioredis connection. ../shop.py sends its calls.

const readline = require('node:readline');
const Redis = require('ioredis');

const cache = new Redis({ host: '127.0.0.1', port: Number(process.argv[3]) });
const results = new Map();

const views = {
  async page(key, ttl, query) {
    const cached = await cache.get(key);
    if (cached !== null) return cached;
    const version = await query();
    if (version) await cache.set(key, version, 'EX', ttl);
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

async function answer(id, verb, key, ttl) {
  const query = () =>
    new Promise((resolve) => {
      results.set(id, resolve);
      console.log(`${id} query`);
    });
  try {
    console.log(`${id} ${await views[verb](key, ttl, query)}`);
  } catch (error) {
    console.error(error);
    console.log(`${id} error`);
  }
  results.delete(id);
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
