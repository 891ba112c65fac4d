// Queries a PostgreSQL that Testcontainers starts. With the argument `abandon`, exits without cleaning up.
const assert = require("node:assert");
const { PostgreSqlContainer } = require("@testcontainers/postgresql");
const { Client } = require("pg");
const { Network } = require("testcontainers");

async function main() {
  const network = await new Network().start();
  const postgres = await new PostgreSqlContainer("postgres:15")
    .withNetwork(network)
    .withNetworkAliases("db")
    .withCopyContentToContainer([{ content: "CREATE TABLE answers AS SELECT 42 AS answer", target: "/seed.sql" }])
    .start();
  const seeded = await postgres.exec(["psql", "-U", postgres.getUsername(), "-f", "/seed.sql"]);
  assert.equal(seeded.exitCode, 0, seeded.output);

  const client = new Client({ connectionString: postgres.getConnectionUri() });
  await client.connect();
  console.log((await client.query("SELECT answer FROM answers")).rows[0].answer);
  await client.end();
  if (process.argv[2] === "abandon") process.exit(0);
  await postgres.stop();
  await network.stop();
}

main();
