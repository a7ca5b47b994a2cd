exports.up = async (knex) => {
  await knex.schema.alterTable("authors", (table) => {
    table.timestamps(true, true);
    table.renameColumn("nick", "handle");
    table.bigInteger("karma").notNullable().defaultTo(1).alter();
  });
  await knex.schema.alterTable("authors", (table) => table.uuid("token").defaultTo(knex.fn.uuid()));
  await knex("authors").update({ handle: knex.raw("left(email, 8)") });
  await knex.schema.renameTable("posts", "articles");
};

exports.down = (knex) =>
  knex.schema.renameTable("articles", "posts").alterTable("authors", (table) => {
    table.dropColumns("created_at", "updated_at", "token");
    table.renameColumn("handle", "nick");
  });
