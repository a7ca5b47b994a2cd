exports.up = (schema, types) =>
  schema.createTable("Guests", {
    id: { type: types.INTEGER, autoIncrement: true, primaryKey: true },
    name: { type: types.STRING, comment: "As in the passport; not the card's" },
    fax: types.STRING,
  });
