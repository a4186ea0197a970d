// Reads lines of a URL, a tab and a query. Prints a line for each: the model's value, or ERROR and the reason.
// Prisma applies a schema to models but not to raw SQL, so this reads the query's view as a model.

const { readFileSync } = require("node:fs");
const { PrismaPg } = require("@prisma/adapter-pg");
const { PrismaClient } = require("@prisma/client");

async function ask(connectionString) {
  // Prisma's migrations read `schema` from the URL. Since version 7, the application passes it to the adapter.
  const schema = new URLSearchParams(connectionString.split("?")[1]).get("schema") ?? undefined;
  const prisma = new PrismaClient({ adapter: new PrismaPg({ connectionString }, { schema }) });
  try {
    return (await prisma.whoami.findFirst()).answer;
  } finally {
    await prisma.$disconnect();
  }
}

async function main() {
  for (const line of readFileSync(0, "utf8").trimEnd().split("\n")) {
    console.log(await ask(line.split("\t")[0]).catch((error) => `ERROR ${error.message.replaceAll("\n", " ")}`));
  }
}

main();
