exports.up = (knex) =>
  knex.schema
    .createTable("authors", (table) => {
      table.increments();
      table.string("email").notNullable().unique();
      table.string("nick");
      table.integer("karma").defaultTo(0);
    })
    .createTable("posts", (table) => {
      table.bigIncrements();
      table.integer("author_id").references("authors.id").onDelete("CASCADE");
      table.enu("state", ["draft", "public"], { useNative: true, enumName: "post_state" });
    });

exports.down = (knex) => knex.schema.dropTable("posts").dropTable("authors").raw("DROP TYPE post_state");
