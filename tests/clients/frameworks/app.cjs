// app.cjs cache-manager|ioredis PORT: a Node.js process with one connection. ../frameworks.py sends its calls.

const assert = require('node:assert');
const readline = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');

const VALUE = 'value';

const [name, port] = process.argv.slice(2);
const address = { host: '127.0.0.1', port: Number(port) };

const connect = {
  // `wrap` merges the concurrent calls of one process.
  async 'cache-manager'() {
    const { createCache, KeyvAdapter } = require('cache-manager');
    const { Keyv } = require('keyv');
    const store = await require('cache-manager-ioredis-yet').redisStore(address);
    const cache = createCache({ stores: [new Keyv({ store: new KeyvAdapter(store) })] });
    return { read: cache.get, fetch: (key, ttl, load) => cache.wrap(key, load, ttl * 1000), end: () => store.client.disconnect() };
  },
  async ioredis() {
    const Redis = require('ioredis');
    const client = new Redis(address);
    const fetch = async (key, ttl, load) => {
      const cached = await client.get(key);
      if (cached !== null) return cached;
      const value = await load();
      await client.set(key, value, 'EX', ttl);
      return value;
    };
    return { read: (key) => client.get(key), fetch, end: () => client.disconnect() };
  },
};

async function answer(cache, line) {
  const [id, verb, key, ttl, loadMs] = line.split(' ');
  let loads = 0;
  const load = () => {
    loads += 1;
    return sleep(Number(loadMs), VALUE);
  };
  if (verb === 'read') assert.equal(await cache.read(key), null);
  else assert.equal(await cache.fetch(key, Number(ttl), load), VALUE);
  console.log(`${id} ${loads}`);
}

async function main() {
  const cache = await connect[name]();
  // A call that fails is an unhandled rejection, which ends the process.
  for await (const line of readline.createInterface({ input: process.stdin })) answer(cache, line);
  cache.end();
}

main();
