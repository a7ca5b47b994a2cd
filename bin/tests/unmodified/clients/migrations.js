// TypeORM finds its last migration by id. Each step adds two, and undoes the last.
const { DataSource } = require("typeorm");

let count = 0;
const migration = (table) => ({
  name: `Add${1700000000000 + ++count}`,
  up: (runner) => runner.query(`CREATE TABLE "${table}" (id serial PRIMARY KEY)`),
  down: (runner) => runner.query(`DROP TABLE "${table}"`),
});

(async () => {
  const source = await new DataSource({ type: "postgres", schema: process.env.PGUSER }).initialize();
  console.log("ready");
  for await (const step of require("readline").createInterface({ input: process.stdin })) {
    // Schema changes need all nodes.
    if (step !== "killed") {
      source.migrations.push(migration(step), migration("mistake"));
      await source.runMigrations();
      await source.undoLastMigration();
      source.migrations.pop();
    }
    const tables = await source.query("SELECT tablename FROM pg_tables WHERE schemaname = current_user ORDER BY 1");
    console.log(`${step}: ${tables.map((it) => it.tablename).join(" ")}`);
  }
})();
