// sites_express PORT [--no-resave]: the application of connect_redis_job with default settings, for sites.py.
const { createClient } = require("redis");
const { RedisStore, site } = require("./connect_redis_job.cjs");

// By default, express-session rewrites the session on every request. Without that, it only extends the TTL.
const resave = process.argv[3] !== "--no-resave";

createClient({ url: `redis://127.0.0.1:${process.argv[2]}` })
  .on("error", console.error)
  .connect()
  .then((client) => {
    const server = site(new RedisStore({ client }), resave).listen(0, "127.0.0.1", () => console.log(`listening on ${server.address().port}`));
  });
