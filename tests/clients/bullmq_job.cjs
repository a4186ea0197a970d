// bullmq_job PORT: BullMQ with a producer, workers and a listener to events, each with connections of its own.
//
// Results, progress, failures and retries, delayed jobs, priorities, flows of dependent jobs, repeated jobs, and queue statistics. BullMQ
// does nearly everything in scripts, which compute the names of some keys.
//
// Keys have the prefix `JOB_PREFIX` from the environment, if there is one.
//
// Commands sent: BZPOPMIN, CLIENT SETNAME, DEL, EVAL, EVALSHA, EXEC, EXISTS, GET, HDEL, HELLO, HGET, HGETALL, HINCRBY, HMGET, HMSET, HSET,
// INCR, INFO, LINDEX, LLEN, LPUSH, LRANGE, LREM, MULTI, QUIT, RPOPLPUSH, RPUSH, SADD, SCARD, SET, SMEMBERS, SREM, XADD, XREAD, XTRIM, ZADD,
// ZCARD, ZPOPMIN, ZRANGE, ZRANGEBYSCORE, ZREM, ZREVRANGEBYSCORE, ZSCORE.
const assert = require("node:assert");
const { FlowProducer, Queue, QueueEvents, Worker } = require("bullmq");

const port = Number(process.argv[2]);
const prefix = process.env.JOB_PREFIX || "bull";
const options = { connection: { host: "127.0.0.1", port, maxRetriesPerRequest: null }, prefix };
// Resources to close at the end, in reverse order.
const open = [];

function keep(one) {
  one.on("error", fail);
  open.push(one);
  return one;
}

async function main() {
  const queue = keep(new Queue("sums", options));
  // Every wait for a job adds a listener to it.
  queue.setMaxListeners(100);
  const events = keep(new QueueEvents("sums", options));
  await events.waitUntilReady();
  await priorities(queue);

  const worker = keep(new Worker("sums", work, { ...options, concurrency: 4 }));
  await worker.waitUntilReady();
  await results(queue, events);
  await retries(queue, events);
  await flows(events);
  await repeated(queue, events);
  await aboutTheQueue(queue, worker);
  while (open.length > 0) await open.pop().close();
}

async function work(job) {
  if (job.name === "flaky" && job.attemptsMade < 2) throw new Error(`attempt ${job.attemptsMade + 1}`);
  if (job.name === "hopeless") throw new Error("never works");
  if (job.name === "total") return Object.values(await job.getChildrenValues()).reduce((a, b) => a + b, 0);
  await job.updateProgress(50);
  return job.data.a + job.data.b;
}

// Jobs with a priority wait in a sorted set, those without one in a list, which goes first.
async function priorities(queue) {
  const order = [];
  for (const priority of [3, 1, 0, 2]) await queue.add("note", { priority }, { priority });
  const worker = keep(new Worker("sums", async (job) => order.push(job.data.priority), options));
  await until("the notes are taken", () => order.length === 4);
  await worker.close();
  open.splice(open.indexOf(worker), 1);
  assert.deepStrictEqual(order, [0, 1, 2, 3]);
}

async function results(queue, events) {
  const progress = [];
  events.on("progress", ({ data }) => progress.push(data));
  const one = await queue.add("add", { a: 2, b: 3 });
  assert.strictEqual(await one.waitUntilFinished(events, 30000), 5);
  await until("its progress is known", () => progress.includes(50));
  const jobs = await queue.addBulk([...Array(50).keys()].map((a) => ({ name: "add", data: { a, b: 1 } })));
  const sums = await Promise.all(jobs.map((job) => job.waitUntilFinished(events, 30000)));
  assert.deepStrictEqual(sums, [...Array(50).keys()].map((a) => a + 1));
  const later = await queue.add("add", { a: 20, b: 22 }, { delay: 300 });
  assert.strictEqual(await later.getState(), "delayed");
  assert.strictEqual(await later.waitUntilFinished(events, 30000), 42);
}

async function retries(queue, events) {
  const flaky = await queue.add("flaky", { a: 1, b: 1 }, { attempts: 3, backoff: { type: "fixed", delay: 50 } });
  assert.strictEqual(await flaky.waitUntilFinished(events, 30000), 2);
  const hopeless = await queue.add("hopeless", {});
  await assert.rejects(hopeless.waitUntilFinished(events, 30000), /never works/);
  assert.strictEqual(await hopeless.getState(), "failed");
  await hopeless.remove();
}

// A job that starts once those that it depends on are done.
async function flows(events) {
  const producer = keep(new FlowProducer(options));
  const children = [1, 2, 3].map((a) => ({ name: "add", queueName: "sums", data: { a, b: 0 } }));
  const { job } = await producer.add({ name: "total", queueName: "sums", children });
  assert.strictEqual(await job.waitUntilFinished(events, 30000), 6);
}

async function repeated(queue, events) {
  let count = 0;
  events.on("completed", ({ jobId }) => (count += jobId.startsWith("repeat:")));
  await queue.upsertJobScheduler("often", { every: 100 }, { name: "add", data: { a: 1, b: 1 } });
  await until("it has run twice", () => count >= 2);
  assert.strictEqual(await queue.removeJobScheduler("often"), true);
}

async function aboutTheQueue(queue, worker) {
  await until("all is done", async () => (await queue.getJobCountByTypes("active", "waiting", "delayed")) === 0);
  await queue.pause();
  await queue.add("add", { a: 1, b: 1 });
  const { completed, failed, waiting } = await queue.getJobCounts();
  assert.ok(completed > 50 && failed === 0 && waiting === 1, `${completed} ${failed} ${waiting}`);
  assert.ok((await queue.getCompleted(0, 4)).length === 5);
  await queue.drain();
  await queue.resume();
  await worker.close();
  await queue.obliterate({ force: true });
  assert.strictEqual(await queue.getJobCountByTypes("completed"), 0);
}

async function until(what, holds) {
  const deadline = Date.now() + 30000;
  while (!(await holds())) {
    assert.ok(Date.now() < deadline, `not within 30 s: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 20));
  }
}

function fail(error) {
  console.error(error);
  process.exit(1);
}

main().then(() => process.exit(0), fail);
