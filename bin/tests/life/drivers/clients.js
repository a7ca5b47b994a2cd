// postgres.js and node-postgres with their default settings. Each line of input has them read and write on both ports.
const assert = require("node:assert");
const readline = require("node:readline");

const ports = [process.env.WRITER, process.env.READER];
const url = (port) => `postgres://clerk:secret@127.0.0.1:${port}/app`;
const expected = { mood: "glad", sizes: ["s", "l"], price: 7, mails: ["A@b"] };

// It looks all arrays up on its first connection, and uses them for the whole pool.
function postgresJs() {
  const pools = ports.map((port) => require("postgres").default(url(port)));
  return async (writes, id) => {
    const sql = pools[writes ? 0 : 1];
    if (writes) await sql`UPDATE item SET sizes = ${["s", "l"]} WHERE id = ${id}`;
    const [rows] = await sql`SELECT shelf, ARRAY[shelf] AS shelves FROM shelf`;
    assert.deepEqual({ ...rows }, { shelf: "(1,{glad})", shelves: ["(1,{glad})"] });
    return (await sql`SELECT mood, sizes, price, mails FROM item WHERE id = ${id}`)[0];
  };
}

// It knows no array of an enum. An application registers that once, for the whole process.
function nodePostgres() {
  const pg = require("pg");
  let registered;
  return async (writes, id) => {
    const client = new pg.Client(url(ports[writes ? 0 : 1]));
    await client.connect();
    registered ??= client.query("SELECT typarray FROM pg_type WHERE typname IN ('size', 'citext')").then(({ rows }) => {
      for (const { typarray } of rows) pg.types.setTypeParser(typarray, pg.types.getTypeParser(1009));
    });
    await registered;
    if (writes) await client.query("UPDATE item SET sizes = $1 WHERE id = $2", [["s", "l"], id]);
    const { rows } = await client.query("SELECT mood, sizes, price, mails FROM item WHERE id = $1", [id]);
    await client.end();
    return rows[0];
  };
}

(async () => {
  const once = process.argv[2] === "postgres.js" ? postgresJs() : nodePostgres();
  for await (const _ of readline.createInterface({ input: process.stdin })) {
    for (const writes of [true, false]) {
      for (const row of await Promise.all([1, 2, 3, 4].map((id) => once(writes, id)))) assert.deepEqual({ ...row }, expected);
    }
    console.log("right");
  }
  process.exit();
})();
