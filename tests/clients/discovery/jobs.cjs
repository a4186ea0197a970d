// jobs.cjs HOST:PORT,...: adds BullMQ jobs and runs them, for main.py.

const { Queue, Worker } = require("bullmq");
const { ioredisOptions, keepWriting } = require("./report.cjs");

const logError = (error) => console.log(String(error));
const queue = new Queue("numbers", { connection: ioredisOptions }).on("error", logError);
// A job whose reply was lost runs again once its lock has expired.
const options = { connection: ioredisOptions, lockDuration: 5000, stalledInterval: 5000, concurrency: 4 };
new Worker("numbers", async (job) => console.log(`done bullmq ${job.data.number}`), options).on("error", logError);

console.log("writers bullmq");
keepWriting("bullmq", (number) => queue.add("number", { number }));
