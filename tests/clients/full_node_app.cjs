// full_node_app PORT [QUEUE]: for full_node.py, the site of connect_redis_job with routes for BullMQ's queues, or a worker of QUEUE.
const { Queue, Worker } = require("bullmq");
const { createClient } = require("redis");
const { RedisStore, site } = require("./connect_redis_job.cjs");

const connection = { host: "127.0.0.1", port: Number(process.argv[2]) };

async function serve() {
  const client = await createClient({ socket: connection }).on("error", console.error).connect();
  const app = site(new RedisStore({ client }));
  for (const name of ["busy", "backlog"]) {
    const queue = new Queue(name, { connection }).on("error", console.error);
    app.post(`/${name}/:number`, async (request, response) => {
      await queue.add("note", { number: Number(request.params.number) });
      response.end();
    });
    // The list of waiting jobs can name one whose hash is gone.
    app.get(`/${name}`, async (_, response) => response.json((await queue.getWaiting()).flatMap((job) => job?.data.number ?? [])));
  }
  const server = app.listen(0, "127.0.0.1", () => console.log(`listening on ${server.address().port}`));
}

async function work(queue) {
  const worker = new Worker(queue, async (job) => console.log(`ran job ${job.data.number}.`), { connection });
  await worker.on("error", console.error).waitUntilReady();
  console.log("ready.");
}

if (process.argv[3]) work(process.argv[3]);
else serve();
