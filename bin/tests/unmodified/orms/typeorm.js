// Ordinary operations of TypeORM, which knows nothing of tenants. `sharded.py` says what it reads and prints.
const { DataSource, EntitySchema, In, MoreThan } = require("typeorm");

const text = { type: "text" };
const number = { type: "int", default: 0 };
const parent = (target, more) => ({ type: "many-to-one", target, nullable: false, onDelete: "CASCADE", joinColumn: { name: `${target}_id` }, ...more });
const entity = (name, columns, relations) =>
  new EntitySchema({ name, columns: { id: { type: "int", primary: true, generated: true }, ...columns }, relations });
const entities = [
  entity("company", { name: text }),
  entity("member", { email: { ...text, unique: true }, logins: number, org_id: { type: "int" } }, { org: parent("company", { joinColumn: { name: "org_id" } }) }),
  entity("board", { name: text, org_id: { type: "int" } }, {
    org: parent("company", { joinColumn: { name: "org_id" } }),
    cards: { type: "one-to-many", target: "card", inverseSide: "board" },
  }),
  entity("colour", { name: text, org_id: { type: "int" } }, { org: parent("company", { joinColumn: { name: "org_id" } }) }),
  entity("card", {
    title: text, due: number, state: { ...text, default: "new" }, org_id: { type: "int" }, version: { type: "int", version: true },
    changed: { type: "timestamptz", updateDate: true }, deleted: { type: "timestamptz", deleteDate: true },
  }, {
    org: parent("company", { joinColumn: { name: "org_id" } }),
    board: parent("board", { inverseSide: "cards" }),
    notes: { type: "one-to-many", target: "note", inverseSide: "card", cascade: true },
    colours: { type: "many-to-many", target: "colour", joinTable: true, cascade: true },
  }),
  entity("note", { body: text }, { card: parent("card", { inverseSide: "notes" }) }),
];
const source = new DataSource({ type: "postgres", schema: process.env.PGUSER, entities, synchronize: true });
const [companies, members, boards, cards, notes] = ["company", "member", "board", "card", "note"].map((name) => () => source.getRepository(name));
const titles = (all) => all.map((it) => it.title);

async function seed(round) {
  const orgs = await companies().save([0, 1, 2, 3].map((at) => ({ name: `o${round}.${at}` })));
  await members().save(orgs.map((org) => ({ org_id: org.id, email: `${org.name}@example.org` })));
  const all = await boards().save(orgs.map((org) => ({ org_id: org.id, name: org.name })));
  const made = await cards().save([0, 1, 2].flatMap((due) =>
    all.map((board) => ({ org_id: board.org_id, board, due, title: `${board.name}.${due}`, notes: [{ body: `${board.name}.${due}` }] }))));
  return { orgs, org_id: orgs[0].id, email: `${orgs[0].name}@example.org`, boards: all, board: { id: all[0].id }, cards: made, id: made[0].id };
}

const tenant = {
  findOne: async ({ id }) => (await cards().findOneByOrFail({ id })).title,
  findByEmail: async ({ email }) => (await members().findOneOrFail({ where: { email }, relations: { org: true } })).org.name,
  create: async ({ org_id, board, id }) => (await cards().save({ org_id, board, title: "made", notes: [{ body: "one" }, { body: "two" }] })).id > id,
  save: async ({ id }) => (await cards().save({ ...(await cards().findOneBy({ id })), due: 9 })).version,
  relations: async ({ board }) =>
    (await boards().findOne({ where: board, relations: { cards: { notes: true } } })).cards.flatMap((it) => it.notes.map((note) => note.body)).sort(),
  page: async ({ org_id }) => {
    const [page, count] = await cards().findAndCount({ where: { org_id }, relations: { notes: true }, order: { title: "ASC" }, skip: 1, take: 2 });
    return [titles(page), count];
  },
  manyToMany: async ({ id, org_id }) => {
    const card = await cards().save({ id, colours: ["a", "b", "c"].map((name) => ({ org_id, name })) });
    await cards().save({ id, colours: card.colours.slice(1) });
    return (await cards().findOne({ where: { id }, relations: { colours: true } })).colours.map((it) => it.name).sort();
  },
  increment: async ({ id }) => (await cards().increment({ id }, "due", 2)).affected,
  lock: ({ id }) => source.transaction(async (manager) => {
    const card = await manager.findOne("card", { where: { id }, lock: { mode: "pessimistic_write" } });
    return (await manager.save("card", { ...card, state: "locked" })).due;
  }),
  serializable: ({ id }) => source.transaction("SERIALIZABLE", async (manager) => (await manager.update("card", id, { due: 30 })).affected),
  upsert: async ({ org_id, email }) => members().upsert({ org_id, email, logins: 3 }, ["email"]).then(() => members().sum("logins", { org_id })),
  nested: ({ id, org_id, email }) => source.transaction(async (manager) => {
    await manager.insert("note", { card: { id }, body: "kept" });
    return manager.transaction((inner) => inner.insert("member", { org_id, email })).catch((error) => error.code);
  }),
  builder: ({ org_id }) => cards().createQueryBuilder("card").innerJoin("card.board", "board").select("board.name").addSelect("sum(card.due)")
    .where("card.org_id = :org_id", { org_id }).groupBy("board.id").getRawMany(),
  softDelete: async (it) => cards().softDelete(it.cards[4].id).then(() => cards().countBy({ org_id: it.org_id })),
  remove: async (it) => cards().remove(await cards().findOneBy({ id: it.cards[8].id })).then(() => cards().existsBy({ id: it.cards[8].id })),
};
const several = {
  takenEmail: ({ orgs, email }) => members().insert({ org_id: orgs[1].id, email }).catch((error) => error.code),
  insertMany: async (it) => {
    const { identifiers } = await cards().insert([...it.boards].reverse().map((board) => ({ org_id: board.org_id, board, title: `${board.name}.bulk` })));
    return titles(await Promise.all(identifiers.map((id) => cards().findOneBy(id))));
  },
  updateMany: async ({ orgs }) => (await cards().update({ org_id: In(orgs.map((it) => it.id)) }, { due: () => "due + 1" })).affected,
  findPage: async () => titles(await cards().find({ where: { due: MoreThan(1) }, relations: { notes: true }, order: { due: "DESC", title: "ASC" }, take: 4 })),
  queue: () => source.transaction(async (manager) => {
    const lock = { mode: "pessimistic_write", onLocked: "skip_locked" };
    const card = await manager.findOne("card", { where: { state: "new" }, order: { due: "ASC", title: "ASC" }, lock });
    return (await manager.save("card", { ...card, state: "run" })).title;
  }),
  moveCard: async (it) => cards().save({ id: it.cards[2].id, org_id: it.orgs[1].id, board: it.boards[1] })
    .then(() => notes().countBy({ card: { org_id: it.orgs[1].id } })),
  deleteTenant: async ({ orgs }) => companies().delete(orgs[3].id).then(() => notes().count()),
};

async function migrate() {
  const up = async (runner) => {
    await runner.renameColumn("card", "due", "deadline");
    await runner.query("UPDATE card SET deadline = deadline + 1");
  };
  source.migrations.push({ name: "Rename1700000000000", up });
  await source.runMigrations();
  return source.query("SELECT sum(deadline) FROM card");
}

(async () => {
  const of = (scope, all) => Object.entries(all).map((operation) => [scope, ...operation]);
  let [rows, count] = [null, 0];
  const operations = [["several", "seed", async () => void (rows = await seed(count))], ...of("tenant", tenant), ...of("several", several)];
  await source.initialize();
  console.log(operations.length);
  for await (const line of require("readline").createInterface({ input: process.stdin })) {
    const [scope, name, operation] = line ? ["several", line, migrate] : operations[count++ % operations.length];
    console.log(JSON.stringify([scope, name, (await operation(rows).catch((error) => `error: ${error.message}`)) ?? null]));
  }
})();
